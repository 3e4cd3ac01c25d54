// SPDX-License-Identifier: Apache-2.0
// The build runs this to see whether OpenSSL's private routines still work as engine/bulk_gcm.h calls them.
#include <cstdio>

#define OMIG_OPENSSL_GCM
#include "preload/engine/bulk_gcm.h"

// NOLINTNEXTLINE(readability-identifier-naming,modernize-avoid-c-arrays): It is OpenSSL's, and as in engine/seal.cpp.
extern "C" [[gnu::visibility("hidden")]] const unsigned OPENSSL_ia32cap_P[16] = {};

int main() {
  using omig::engine::BulkGcm;
  if (!BulkGcm::runs_here() || BulkGcm::gives_known_answers()) return 0;
  std::fputs("libcrypto.a's AES-GCM routines have changed; run meson setup --wipe to build without them\n", stderr);
  return 1;
}
