// SPDX-License-Identifier: Apache-2.0
// A block of a file that the guest both writes and reads. stdio reads a file back whenever it seeks in one that it
// writes, and a linker does so for each piece of each section.
#pragma once

#include <span>
#include <string>

#include "homed/host/files/news.h"
#include "lib/wire/pages.h"

namespace omig::host {

struct OutputBlock {
  static constexpr u64 kBytes = wire::FileDigestRequest::kBlockBytes;

  u64 start = 0;
  std::string bytes;  // With fewer than kBytes, the file ends here or before.
  Observation seen;
  bool is_reused = false;  // The guest has come back to it.

  // Follows a write to any part of the file.
  void apply(u64 at, std::span<const u8> written) {
    const u64 from = std::max(at, start), to = std::min(at + written.size(), start + kBytes);
    if (to > start + bytes.size()) bytes.resize(to - start);
    if (from < to) std::ranges::copy(written.subspan(from - at, to - from), bytes.data() + (from - start));
  }
};

}  // namespace omig::host
