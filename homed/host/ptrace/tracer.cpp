// SPDX-License-Identifier: Apache-2.0
// A host has many tracers, and SIGCHLD would not say whose tracee has stopped. So each waits in waitid(2) for its own,
// and is woken by a signal. That signal may come just before the wait begins; a timer repeats it until it has worked.
#include "homed/host/ptrace/tracer.h"

#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <csignal>
#include <future>
#include <system_error>
#include <utility>

namespace omig::host {
namespace {

constexpr int kWakeSignal = SIGUSR1;
constexpr std::chrono::milliseconds kRepeatAfter{1};
constexpr int kOwnTracees = __WALL | __WNOTHREAD;

timespec to_timespec(std::chrono::nanoseconds time) {
  const auto seconds = std::chrono::floor<std::chrono::seconds>(time);
  return {seconds.count(), (time - seconds).count()};
}

void install_wake_handler() {
  struct sigaction action {};  // Without SA_RESTART the wait ends.
  action.sa_handler = [](int) {};
  sigaction(kWakeSignal, &action, nullptr);
}

}  // namespace

Tracer::Tracer(Events& events) : events_(events) {
  static std::once_flag installed;
  std::call_once(installed, install_wake_handler);
  sigevent event{};
  event.sigev_notify = SIGEV_THREAD_ID;
  event.sigev_signo = kWakeSignal;
  event._sigev_un._tid = gettid();
  if (timer_create(CLOCK_MONOTONIC, &event, &timer_) != 0)
    throw std::system_error(errno, std::generic_category(), "cannot create the tracer's timer (ulimit -i)");
}

Tracer::~Tracer() { timer_delete(timer_); }

void Tracer::post(std::function<void()> work) {
  std::unique_lock lock(mutex_);
  if (closed_) {
    lock.unlock();
    const std::lock_guard one_at_a_time(closed_mutex_);
    return work();
  }
  posted_.push_back(std::move(work));
  if (!waiting_ || posted_.size() > 1) return;
  arm(Clock::now() + kRepeatAfter);
  pthread_kill(thread_, kWakeSignal);
}

void Tracer::run(const std::function<void()>& work) {
  std::unique_lock lock(mutex_);
  const bool is_tracer = !closed_ && pthread_equal(pthread_self(), thread_) != 0;
  lock.unlock();
  if (is_tracer) return work();
  const auto done = std::make_shared<std::promise<void>>();
  const std::future<void> finished = done->get_future();
  post([&work, done] {
    work();
    done->set_value();
  });
  finished.wait();
}

void Tracer::request_tick(Clock::duration within) {
  const Clock::time_point at = Clock::now() + within;
  const std::lock_guard lock(mutex_);
  if (tick_at_ && *tick_at_ <= at) return;
  tick_at_ = at;
  if (waiting_) arm(at);
}

// The mutex is held. An earlier time stands; no time switches the timer off.
void Tracer::arm(std::optional<Clock::time_point> at) {
  if (at ? armed_at_ && *armed_at_ <= *at : !armed_at_) return;
  armed_at_ = at;
  const itimerspec setting =
      at ? itimerspec{to_timespec(kRepeatAfter), to_timespec(at->time_since_epoch())} : itimerspec{};
  timer_settime(timer_, TIMER_ABSTIME, &setting, nullptr);
}

void Tracer::wait(std::optional<Clock::time_point> until) {
  std::unique_lock lock(mutex_);
  if (!posted_.empty()) return;
  if (until) arm(until);
  if (tick_at_) arm(tick_at_);
  waiting_ = true;
  lock.unlock();
  siginfo_t ignored{};
  if (waitid(P_ALL, 0, &ignored, WEXITED | WSTOPPED | WNOWAIT | kOwnTracees) != 0 && errno == ECHILD) pause();
  lock.lock();
  waiting_ = false;
  arm(std::nullopt);  // A signal that is still pending is taken when this call returns, and interrupts nothing later.
}

// The kernel sums a rusage over all threads of the process, so none is asked for with a stop.
void Tracer::collect() {
  for (;;) {
    siginfo_t next{};
    if (waitid(P_ALL, 0, &next, WEXITED | WSTOPPED | WNOWAIT | WNOHANG | kOwnTracees) != 0 || next.si_pid == 0) return;
    int status = 0;
    rusage used{};
    const pid_t tid = wait4(next.si_pid, &status, WNOHANG | kOwnTracees, next.si_code == CLD_TRAPPED ? nullptr : &used);
    if (tid <= 0) return;
    if (WIFSTOPPED(status))
      events_.on_stop(tid, status);
    else
      events_.on_exit(tid, status, used);
  }
}

void Tracer::run_posted() {
  for (std::unique_lock lock(mutex_); !posted_.empty(); lock.lock()) {
    std::function<void()> work = std::move(posted_.front());
    posted_.pop_front();
    lock.unlock();
    std::exchange(work, nullptr)();
  }
}

bool Tracer::take_tick() {
  const std::lock_guard lock(mutex_);
  const bool due = tick_at_ && *tick_at_ <= Clock::now();
  if (due) tick_at_.reset();
  return due;
}

void Tracer::pump(std::optional<Clock::duration> limit) {
  wait(limit ? std::optional(Clock::now() + *limit) : std::nullopt);
  collect();
  run_posted();
  if (take_tick()) events_.on_tick();
}

void Tracer::close() {
  const std::lock_guard one_at_a_time(closed_mutex_);
  {
    const std::lock_guard lock(mutex_);
    closed_ = true;
  }
  run_posted();
}

}  // namespace omig::host
