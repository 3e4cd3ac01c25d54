// SPDX-License-Identifier: Apache-2.0
// The handler of SIGCONT runs once after each short stop. Sending a stop signal discards a pending SIGCONT, so a late
// report of a stop that is over must not stop the guest again. An editor would otherwise not redraw after `fg`.
#include "tests/programs/program.h"

namespace {

constexpr int kRounds = 800;
volatile sig_atomic_t continues = 0;

// The signal stays blocked for a while, as in a program that takes signals only when it waits for input.
int stop_again_and_again() {
  on_signal(SIGCONT, +[](int) { continues = continues + 1; });
  sigset_t only_continue;
  sigemptyset(&only_continue);
  sigaddset(&only_continue, SIGCONT);
  ready_and_wait();
  for (int round = 1; round <= kRounds; round++) {
    CHECK_EQ(sigprocmask(SIG_BLOCK, &only_continue, nullptr), 0);
    CHECK_EQ(raise(SIGSTOP), 0);
    usleep(1000);
    CHECK_EQ(sigprocmask(SIG_UNBLOCK, &only_continue, nullptr), 0);
    CHECK_EQ(continues, round);
  }
  return 0;
}

}  // namespace

int main() {
  const pid_t pid = child(stop_again_and_again);
  for (int round = 1; round <= kRounds; round++) {
    int status = 0;
    CHECK_EQ(waitpid(pid, &status, WUNTRACED), pid);
    CHECK(WIFSTOPPED(status));
    usleep(500);
    CHECK_EQ(kill(pid, SIGCONT), 0);
  }
  EXPECT_END(pid, 0);
  return 0;
}
