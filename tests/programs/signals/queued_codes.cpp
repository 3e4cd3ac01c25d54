// SPDX-License-Identifier: Apache-2.0
// A queued signal keeps whatever code and errno its sender has chosen, also while it waits through moves.
#include <sys/syscall.h>

#include <array>
#include <climits>

#include "tests/programs/program.h"

namespace {

constexpr std::array kCodes = {-1, -2, -5, -6, -60, -100, -32768, -32769, -70000, -0x4D0D0000, INT_MIN};
siginfo_t handled;

void queue(int code) {
  siginfo_t info{};
  info.si_code = code;
  info.si_errno = code ^ 0x12345678;
  info.si_value.sival_int = 42;
  CHECK_EQ(syscall(SYS_rt_sigqueueinfo, getpid(), SIGRTMIN, &info), 0);
}

void check(const siginfo_t& info, int code) {
  CHECK_EQ(info.si_code, code);
  CHECK_EQ(info.si_errno, code ^ 0x12345678);
  CHECK_EQ(info.si_value.sival_int, 42);
}

}  // namespace

int main() {
  on_signal(SIGRTMIN, +[](int /*signal*/, siginfo_t* info, void* /*context*/) { handled = *info; });
  sigset_t set;
  sigemptyset(&set);
  sigaddset(&set, SIGRTMIN);
  for (int round = 0; round < 3; ++round) {
    CHECK_EQ(pthread_sigmask(SIG_BLOCK, &set, nullptr), 0);
    for (const int code : kCodes) queue(code);
    ready_and_wait();
    for (const int code : kCodes) {
      // The C library would turn SI_TKILL into SI_USER.
      siginfo_t info{};
      const timespec limit{10, 0};
      CHECK_EQ(syscall(SYS_rt_sigtimedwait, &set, &info, &limit, 8), SIGRTMIN);
      check(info, code);
    }
    CHECK_EQ(pthread_sigmask(SIG_UNBLOCK, &set, nullptr), 0);
    for (const int code : kCodes) {
      queue(code);
      check(handled, code);
    }
  }
  return 0;
}
