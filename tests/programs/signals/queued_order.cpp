// SPDX-License-Identifier: Apache-2.0
// Blocked signals stay in their thread's or their process' queue, in order, whatever their number and sender.
#include <sys/syscall.h>

#include <array>

#include "tests/programs/program.h"

namespace {

// The C library reserves this one, so the calls below bypass it.
constexpr int kReserved = 33;
constexpr std::array kSignals = {40, 63, 64};
constexpr unsigned long kReservedMask = 1UL << (kReserved - 1);
constexpr unsigned long kMask = kReservedMask | 1UL << 39 | 3UL << 62;

void queue_for_thread(int signal, int value) {
  siginfo_t info{};
  info.si_code = SI_QUEUE;
  info.si_value.sival_int = value;
  CHECK_EQ(syscall(SYS_rt_tgsigqueueinfo, getpid(), gettid(), signal, &info), 0);
}

void expect_next(int signal, int value) {
  siginfo_t info{};
  const timespec limit{20, 0};
  CHECK_EQ(syscall(SYS_rt_sigtimedwait, &kMask, &info, &limit, sizeof kMask), signal);
  CHECK_EQ(info.si_value.sival_int, value);
}

int queue_for_parent() {
  for (const int signal : kSignals) CHECK_EQ(sigqueue(getppid(), signal, {.sival_int = 4}), 0);
  return 0;
}

void* expect_those_of_process(void* /*unused*/) {
  for (const int signal : kSignals)
    for (const int value : {3, 4}) expect_next(signal, value);
  CHECK_EQ(setgid(getgid()), 0);  // This needs the C library's handler of the reserved signal.
  return nullptr;
}

}  // namespace

int main() {
  for (int round = 0; round < 4; ++round) {
    CHECK_EQ(syscall(SYS_rt_sigprocmask, SIG_BLOCK, &kMask, nullptr, sizeof kMask), 0);
    queue_for_thread(kReserved, 1);
    for (const int signal : kSignals) {
      queue_for_thread(signal, 1);
      CHECK_EQ(sigqueue(getpid(), signal, {.sival_int = 3}), 0);
      queue_for_thread(signal, 2);
    }
    EXPECT_END(child(queue_for_parent), 0);
    ready_and_wait();
    expect_next(kReserved, 1);
    for (const int signal : kSignals)
      for (const int value : {1, 2}) expect_next(signal, value);
    CHECK_EQ(syscall(SYS_rt_sigprocmask, SIG_UNBLOCK, &kReservedMask, nullptr, sizeof kMask), 0);
    pthread_t later{};
    CHECK_EQ(pthread_create(&later, nullptr, expect_those_of_process, nullptr), 0);
    CHECK_EQ(pthread_join(later, nullptr), 0);
  }
  return 0;
}
