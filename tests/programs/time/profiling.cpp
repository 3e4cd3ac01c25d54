// SPDX-License-Identifier: Apache-2.0
// The timers of profilers tick with the CPU time that the program uses, wherever it does, and in the thread that uses
// it. A user would see an empty profile.
#include <sys/time.h>

#include <array>

#include "tests/programs/program.h"

namespace {

constexpr long kTickNs = 10'000'000;
std::atomic<int> prof_ticks, virtual_ticks, thread_ticks;

// The kernel counts in its own ticks, and a busy machine delays signals.
void expect_ticks_while_computing(const std::atomic<int>& ticks) {
  const int before = ticks;
  std::array<char, 100'000> block{};
  const double start = seconds(CLOCK_THREAD_CPUTIME_ID);
  while (seconds(CLOCK_THREAD_CPUTIME_ID) < start + 0.2) {
    for (int i = 0; i < 20; ++i) fill(block.data(), block.size(), i);
    asm volatile("" : : "r"(block.data()) : "memory");
  }
  const int counted = ticks - before;
  if (counted < 8 || counted > 40) FAIL("%d ticks of 10 ms in 0.2 s of CPU time", counted);
}

void* sample_own_time(void* /*unused*/) {
  sigevent event{};
  event.sigev_notify = SIGEV_THREAD_ID;
  event.sigev_signo = SIGRTMIN;
  event.sigev_value.sival_int = event._sigev_un._tid = gettid();
  timer_t timer{};
  CHECK_EQ(timer_create(CLOCK_THREAD_CPUTIME_ID, &event, &timer), 0);
  const itimerspec setting{{0, kTickNs}, {0, kTickNs}};
  CHECK_EQ(timer_settime(timer, 0, &setting, nullptr), 0);
  for (int round = 0; round < 3; ++round) {
    ready_and_wait();
    for (const auto* ticks : {&thread_ticks, &prof_ticks, &virtual_ticks}) expect_ticks_while_computing(*ticks);
  }
  CHECK_EQ(timer_delete(timer), 0);
  return nullptr;
}

}  // namespace

int main(int argc, char** argv) {
  itimerval now{};
  if (argc > 1) return getitimer(ITIMER_PROF, &now) == 0 && now.it_interval.tv_sec == 100 ? 0 : 2;
  on_signal(SIGPROF, +[](int /*signal*/) { ++prof_ticks; }, SA_RESTART);
  on_signal(SIGVTALRM, +[](int /*signal*/) { ++virtual_ticks; }, SA_RESTART);
  on_signal(
      SIGRTMIN,
      +[](int /*signal*/, siginfo_t* info, void* /*context*/) {
        CHECK(info->si_code == SI_TIMER && info->si_value.sival_int == gettid());
        thread_ticks += 1 + info->si_overrun;
      },
      SA_RESTART);
  const itimerval often{{0, kTickNs / 1000}, {0, kTickNs / 1000}};
  CHECK(setitimer(ITIMER_PROF, &often, nullptr) == 0 && setitimer(ITIMER_VIRTUAL, &often, nullptr) == 0);
  pthread_t thread{};
  CHECK_EQ(pthread_create(&thread, nullptr, sample_own_time, nullptr), 0);
  CHECK_EQ(pthread_join(thread, nullptr), 0);

  // A child does not inherit them, and a new program does.
  EXPECT_END(child([&] { return getitimer(ITIMER_PROF, &now) == 0 && !timerisset(&now.it_value) ? 0 : 1; }), 0);
  const itimerval never{};
  const itimerval seldom{{100, 0}, {100, 0}};
  CHECK(setitimer(ITIMER_VIRTUAL, &never, nullptr) == 0 && setitimer(ITIMER_PROF, &seldom, nullptr) == 0);
  ready_and_wait();
  execl(argv[0], argv[0], "again", nullptr);
  return 3;
}
