// SPDX-License-Identifier: Apache-2.0
// `writev` raises SIGPIPE if the reader leaves in its middle, although it returns a count. C++ streams write in this
// way.
#include <sys/uio.h>

#include <array>

#include "tests/programs/program.h"

namespace {

std::array<char, 900'000> bytes;
std::atomic<int> raised = 0;

}  // namespace

int main() {
  on_signal(SIGPIPE, +[](int /*signal*/) { ++raised; });
  for (int round = 1; round <= 3; ++round) {
    ready_and_wait();
    std::array<int, 2> ends{};
    CHECK_EQ(pipe(ends.data()), 0);
    const pid_t reader = child([&] { return read(ends[0], bytes.data(), 1) == 1 ? 0 : 1; });
    close(ends[0]);
    const iovec all{bytes.data(), bytes.size()};
    CHECK(writev(ends[1], &all, 1) > 0);
    CHECK_EQ(raised, round);
    EXPECT_END(reader, 0);
  }
  return 0;
}
