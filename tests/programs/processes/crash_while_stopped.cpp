// SPDX-License-Identifier: Apache-2.0
// A guest runs on for a moment after it has been stopped at home. If it crashes then, its write cannot be executed
// yet, and its parent must still be able to fork and to continue it.
#include <sys/resource.h>

#include <array>

#include "tests/programs/program.h"

namespace {

void compute_for(double duration) {
  for (const double end = seconds() + duration; seconds() < end;) {
  }
}

}  // namespace

int main() {
  const rlimit none{};
  CHECK_EQ(setrlimit(RLIMIT_CORE, &none), 0);
  std::array<int, 2> begun{};
  CHECK_EQ(pipe(begun.data()), 0);
  ready_and_wait();
  const pid_t crasher = child([&] {
    const int log = open("log", O_WRONLY | O_CREAT | O_TRUNC, 0600);
    write_all(log, "a", 1);
    write_all(begun[1], "x", 1);
    compute_for(0.02);
    write_all(log, "b", 1);
    __builtin_trap();
    return 0;
  });
  char byte = 0;
  read_all(begun[0], &byte, 1);
  compute_for(0.005);
  CHECK_EQ(kill(crasher, SIGSTOP), 0);
  compute_for(0.1);
  EXPECT_END(child([] { return 3; }), 3);
  CHECK_EQ(kill(crasher, SIGCONT), 0);
  EXPECT_END(crasher, -SIGILL);
  CHECK_EQ(lseek(open("log", O_RDONLY), 0, SEEK_END), 2);
  return 0;
}
