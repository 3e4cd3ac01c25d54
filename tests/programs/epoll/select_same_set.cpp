// SPDX-License-Identifier: Apache-2.0
// One set may be passed to `select` for reading and for writing. It then has the result for writing.
#include <sys/select.h>
#include <sys/socket.h>

#include <array>

#include "tests/programs/program.h"

int main() {
  std::array<int, 2> ends{};
  CHECK_EQ(socketpair(AF_UNIX, SOCK_STREAM, 0, ends.data()), 0);
  for (int round = 0; round < 3; ++round) {
    ready_and_wait();
    fd_set set;
    FD_ZERO(&set);
    FD_SET(ends[0], &set);
    fd_set* volatile same = &set;  // The compiler would warn of it.
    CHECK_EQ(select(ends[0] + 1, &set, same, nullptr, nullptr), 1);
    CHECK(FD_ISSET(ends[0], &set));
  }
  return 0;
}
