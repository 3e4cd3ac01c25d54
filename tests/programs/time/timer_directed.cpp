// SPDX-License-Identifier: Apache-2.0
// A timer that signals one thread reaches that thread only, once for each expiration, and keeps its time over moves.
#include <array>

#include "tests/programs/program.h"

namespace {

constexpr long kMs = 1'000'000;

timer_t make_timer(int signal) {
  sigevent event{};
  event.sigev_notify = SIGEV_THREAD_ID;
  event.sigev_signo = event.sigev_value.sival_int = signal;
  event._sigev_un._tid = gettid();
  timer_t timer{};
  CHECK_EQ(timer_create(CLOCK_MONOTONIC, &event, &timer), 0);
  return timer;
}

// Returns for how many expirations a signal has come within the limit.
int take(int signal, timespec limit) {
  sigset_t set;
  sigemptyset(&set);
  sigaddset(&set, signal);
  siginfo_t info{};
  if (sigtimedwait(&set, &info, &limit) != signal) return 0;
  CHECK(info.si_code == SI_TIMER && info.si_value.sival_int == signal);
  return 1 + info.si_overrun;
}

void arm(timer_t timer, itimerspec setting, int flags = 0) {
  CHECK_EQ(timer_settime(timer, flags, &setting, nullptr), 0);
}

// The timers are so close together that some expire during any move that begins soon.
class Series {
 public:
  Series() {
    long due = 0;
    for (timer_t& timer : timers_) arm(timer = make_timer(SIGRTMIN + 3), {{}, {0, due += kMs}});
  }

  void expect_each_once() {
    for (size_t i = 0; i < timers_.size(); ++i) CHECK_EQ(take(SIGRTMIN + 3, {10, 0}), 1);
    CHECK_EQ(take(SIGRTMIN + 3, {}), 0);
    for (timer_t timer : timers_) CHECK_EQ(timer_delete(timer), 0);
  }

 private:
  std::array<timer_t, 100> timers_{};
};

void* use_timers(void* /*unused*/) {
  sigset_t all;
  sigfillset(&all);
  CHECK_EQ(pthread_sigmask(SIG_BLOCK, &all, nullptr), 0);
  timer_t distant = make_timer(SIGRTMIN);
  const double start = seconds();
  arm(distant, {{}, {1000, 0}});
  for (int round = 0; round < 4; ++round) {
    timer_t once = make_timer(SIGRTMIN + 1);
    timer_t periodic = make_timer(SIGRTMIN + 2);
    arm(once, {{}, {0, (20 + 40 * round) * kMs}});
    arm(periodic, {{0, 20 * kMs}, {0, 20 * kMs}});
    Series series;
    ready_and_wait();
    series.expect_each_once();
    CHECK_EQ(take(SIGRTMIN + 1, {10, 0}), 1);
    for (int ticks = 0; ticks < 5; ++ticks) CHECK(take(SIGRTMIN + 2, {10, 0}) > 0);
    CHECK_EQ(take(SIGRTMIN + 1, {}), 0);

    timespec due{};
    clock_gettime(CLOCK_MONOTONIC, &due);
    due = {due.tv_sec + (due.tv_nsec + 50 * kMs) / (1000 * kMs), (due.tv_nsec + 50 * kMs) % (1000 * kMs)};
    arm(once, {{}, due}, TIMER_ABSTIME);
    CHECK_EQ(take(SIGRTMIN + 1, {10, 0}), 1);
    CHECK(seconds() >= static_cast<double>(due.tv_sec) + static_cast<double>(due.tv_nsec) / 1e9);
    CHECK(timer_delete(once) == 0 && timer_delete(periodic) == 0);
    itimerspec left{};
    CHECK_ERRNO(timer_gettime(once, &left), EINVAL);
    CHECK_EQ(timer_gettime(distant, &left), 0);
    const double drift = static_cast<double>(left.it_value.tv_sec) + seconds() - start - 1000;
    if (drift < -1.5 || drift > 0.5) FAIL("a timer of 1000 s is off by %.2f s", drift);
  }
  return nullptr;
}

}  // namespace

// This thread does not block the signals, and would die of one.
int main() {
  pthread_t thread{};
  CHECK_EQ(pthread_create(&thread, nullptr, use_timers, nullptr), 0);
  return pthread_join(thread, nullptr);
}
