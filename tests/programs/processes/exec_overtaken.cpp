// SPDX-License-Identifier: Apache-2.0
// A signal that comes just before an `exec` finds its handler, as in a script that traps TERM and executes a program.
#include <array>

#include "tests/programs/program.h"

int main() {
  on_signal(SIGTERM, +[](int /*signal*/) { _exit(3); });
  ready_and_wait();
  for (int round = 0; round < 30; ++round) {
    std::array<int, 2> begun{};
    CHECK_EQ(pipe(begun.data()), 0);
    const pid_t victim = child([&] {
      const double end = seconds() + 10;
      for (int tries = 0; seconds() < end; ++tries) {
        if (tries == 2) write_all(begun[1], "x", 1);
        CHECK_ERRNO(execl("/etc/passwd", "passwd", nullptr), EACCES);
      }
      return 0;
    });
    char byte = 0;
    read_all(begun[0], &byte, 1);
    // The rounds hit different steps of the call.
    for (const double then = seconds() + round * 30e-6; seconds() < then;) {
    }
    CHECK_EQ(kill(victim, SIGTERM), 0);
    EXPECT_END(victim, 3);
  }
  return 0;
}
