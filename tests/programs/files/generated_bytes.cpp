// SPDX-License-Identifier: Apache-2.0
// No move cuts a long read of zeros or random bytes short. `dd count=N` would copy too little, and exit with 0.
#include <sys/random.h>
#include <sys/uio.h>

#include <array>

#include "tests/programs/program.h"

namespace {

std::array<char, 8 << 20> bytes;

}  // namespace

int main() {
  const int zero = open("/dev/zero", O_RDONLY), random = open("/dev/urandom", O_RDONLY);
  for (Go go; !go.done();) {
    CHECK_EQ(read(zero, bytes.data(), bytes.size()), bytes.size());
    CHECK_EQ(read(random, bytes.data(), bytes.size()), bytes.size());
    const std::array<iovec, 2> parts{{{bytes.data(), 100}, {&bytes[100], bytes.size() - 100}}};
    CHECK_EQ(readv(random, parts.data(), parts.size()), bytes.size());
    CHECK_EQ(getrandom(bytes.data(), bytes.size(), 0), bytes.size());
  }
  return 0;
}
