// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/guest_timers.h"

#include <sys/syscall.h>
#include <sys/time.h>

#include <climits>

#include "homed/host/platform/adaptation.h"
#include "homed/host/process/guest.h"
#include "lib/base/clocks.h"
#include "lib/os/cpu_clock.h"

namespace omig::host {
namespace {

constexpr i64 kTimerSecondNs = 1'000'000'000;
constexpr i64 kShortestWaitNs = 1'000'000;

timespec timer_time(i64 ns) { return {ns / kTimerSecondNs, ns % kTimerSecondNs}; }

bool counts_cpu(const image::Timer& timer) {
  return timer.clock == CLOCK_PROCESS_CPUTIME_ID || timer.clock == CLOCK_THREAD_CPUTIME_ID;
}

void set_at_home(Deputy& home, const image::Extras& extras, bool is_armed) {
  for (size_t i = 0; i < extras.profiling.size(); ++i) {
    const image::IntervalTimer setting = is_armed ? extras.profiling.at(i) : image::IntervalTimer();
    if (extras.profiling.at(i).is_armed())
      home.post(SYS_setitimer, {ITIMER_VIRTUAL + i, Argument::in(bytes_of(setting)), 0});
  }
  for (const image::Timer& timer : extras.timers) {
    const itimerspec setting{timer_time(timer.interval_ns), timer_time(is_armed ? timer.left_ns : 0)};
    if (timer.left_ns != 0) home.post(SYS_timer_settime, {timer.id, 0, Argument::in(bytes_of(setting)), 0});
  }
}

}  // namespace

i64 timer_ns(const timespec& time) {
  return time.tv_sec >= kLongestTimerNs / kTimerSecondNs ? kLongestTimerNs
                                                         : time.tv_sec * kTimerSecondNs + time.tv_nsec;
}

// A negative clock holds a number and a kind (include/linux/posix-timers_types.h).
bool resolve_clock(image::Timer* timer, i32 pid, i32 caller) {
  constexpr i32 kPerThread = 4;
  constexpr i32 kKindMask = 3;
  constexpr i32 kExactTime = 2;
  i32 named = 0;
  if (timer->clock < 0) {
    if ((timer->clock & kKindMask) != kExactTime) return false;
    named = ~(timer->clock >> 3);
    timer->clock = (timer->clock & kPerThread) != 0 ? CLOCK_THREAD_CPUTIME_ID : CLOCK_PROCESS_CPUTIME_ID;
  }
  if (timer->clock != CLOCK_THREAD_CPUTIME_ID) return named == 0 || named == pid;
  timer->clock_tid = named != 0 ? named : caller;
  return timer->clock_tid != 0;
}

void GuestTimers::disarm_at_home(Deputy& home, const image::Extras& extras) { set_at_home(home, extras, false); }
void GuestTimers::arm_at_home(Deputy& home, const image::Extras& extras) { set_at_home(home, extras, true); }

// Returns nothing if the clock's thread has ended.
std::optional<i64> GuestTimers::now(const image::Timer& timer) const {
  if (timer.clock == CLOCK_PROCESS_CPUTIME_ID) return process_cpu_ns(guest_.pid);
  if (timer.clock != CLOCK_THREAD_CPUTIME_ID) return clock_ns(CLOCK_MONOTONIC);
  const auto thread = guest_.thread(HomeTid{timer.clock_tid});
  if (!thread) return std::nullopt;
  return thread_cpu(guest_.pid, thread->tid).total_ns();
}

// Returns what the timer's clock tells the program.
i64 GuestTimers::program_time(const image::Timer& timer) const {
  const VisitFacts& facts = guest_.context.facts;
  switch (timer.clock) {
    case CLOCK_PROCESS_CPUTIME_ID: return static_cast<i64>(guest_.cpu_time().total_ns());
    case CLOCK_THREAD_CPUTIME_ID: {
      const auto thread = guest_.thread(HomeTid{timer.clock_tid});
      return thread ? static_cast<i64>(thread->cpu.shown(thread_cpu(guest_.pid, thread->tid)).total_ns()) : 0;
    }
    case CLOCK_MONOTONIC: return clock_ns(CLOCK_MONOTONIC) + facts.monotonic_offset_ns;
    case CLOCK_BOOTTIME:
    case CLOCK_BOOTTIME_ALARM: return clock_ns(CLOCK_BOOTTIME) + facts.boottime_offset_ns;
    case CLOCK_TAI: return facts.adaptation->clocks().now_ns(CLOCK_TAI, facts.monotonic_offset_ns);
    default: return facts.adaptation->clocks().now_ns(CLOCK_REALTIME, facts.monotonic_offset_ns);
  }
}

void GuestTimers::adopt(const image::Image& image) {
  const image::Extras& extras = image.extras;
  may_profile_ = extras.profiling[0].is_armed() || extras.profiling[1].is_armed();
  const i64 frozen_at_ns = std::clamp(image.header.monotonic_ns - guest_.context.facts.monotonic_offset_ns,
                                      -kLongestTimerNs, kLongestTimerNs);
  const std::lock_guard lock(mutex_);
  for (const image::Timer& timer : extras.timers) {
    Running& running = timers_[timer.id] = {.timer = timer};
    if (timer.left_ns != 0)
      running.due_ns = timer.left_ns + (counts_cpu(timer) ? now(timer).value_or(0) : frozen_at_ns);
  }
}

// A timer whose signal is overdue expires as soon as it arrives.
std::vector<image::Timer> GuestTimers::capture() {
  const std::lock_guard lock(mutex_);
  std::vector<image::Timer> all;
  for (const auto& [id, running] : timers_) {
    const std::optional<i64> time = running.due_ns ? now(running.timer) : std::nullopt;
    const bool is_overdue = time && *time >= *running.due_ns && running.timer.signal != 0;
    all.emplace_back(running.timer).left_ns = is_overdue ? 1 : timer_ns(setting_of(running).it_value);
  }
  return all;
}

size_t GuestTimers::count() const {
  const std::lock_guard lock(mutex_);
  return timers_.size();
}

bool GuestTimers::has(i32 id) const { return overrun(id).has_value(); }

void GuestTimers::add(const image::Timer& timer) {
  const std::lock_guard lock(mutex_);
  timers_[timer.id] = {.timer = timer};
}

void GuestTimers::remove(i32 id) {
  const std::lock_guard lock(mutex_);
  timers_.erase(id);
}

itimerspec GuestTimers::setting_of(const Running& running) const {
  const image::Timer& timer = running.timer;
  const std::optional<i64> time = running.due_ns ? now(timer) : std::nullopt;
  i64 left = time ? *running.due_ns - *time : 0;
  if (time && left <= 0 && timer.interval_ns != 0)
    left = timer.interval_ns + left % timer.interval_ns;
  else if (time && left <= 0)
    left = timer.signal != 0 ? 1 : 0;  // The kernel says 1 ns too until it has sent the signal.
  return {timer_time(timer.interval_ns), timer_time(left)};
}

std::optional<itimerspec> GuestTimers::get(i32 id) {
  const std::lock_guard lock(mutex_);
  const auto found = timers_.find(id);
  return found != timers_.end() ? std::optional(setting_of(found->second)) : std::nullopt;
}

std::optional<itimerspec> GuestTimers::set(i32 id, const itimerspec& setting, bool is_absolute) {
  const std::lock_guard lock(mutex_);
  const auto found = timers_.find(id);
  if (found == timers_.end()) return std::nullopt;
  const itimerspec before = setting_of(found->second);
  image::Timer timer = found->second.timer;
  const i64 value = timer_ns(setting.it_value);
  timer.interval_ns = value != 0 ? timer_ns(setting.it_interval) : 0;
  timer.overrun = 0;
  found->second = {.timer = timer};
  if (value == 0) return before;
  const i64 left = value - (is_absolute ? program_time(timer) : 0);
  found->second.due_ns = now(timer).value_or(0) + left;
  guest_.context.tracer.request_tick(std::chrono::nanoseconds(counts_cpu(timer) ? 0 : std::max<i64>(left, 0)));
  return before;
}

std::optional<i32> GuestTimers::overrun(i32 id) const {
  const std::lock_guard lock(mutex_);
  const auto found = timers_.find(id);
  return found != timers_.end() ? std::optional(found->second.timer.overrun) : std::nullopt;
}

void GuestTimers::send(const image::Timer& timer) {
  siginfo_t info{};
  info.si_signo = timer.signal;
  info.si_code = SI_TIMER;
  info.si_timerid = timer.id;
  info.si_overrun = timer.overrun;
  info.si_ptr = reinterpret_cast<void*>(timer.value);
  if (timer.target_tid == 0)
    guest_.signal_port->deliver({&info, 1});
  else if (const auto thread = guest_.thread(HomeTid{timer.target_tid}))
    guest_.signal_port->deliver(*thread, info);
  if (guest_.signal_port->link().is_for_signalfd(timer.signal))
    guest_.context.recaller.recall(guest_.shared_from_this(), "a signalfd is to read the signal of a timer");
}

// Sends the timer's signal if it is due. Returns in how many nanoseconds to look again, or nothing if there is no need.
std::optional<i64> GuestTimers::advance(Running& running) {
  constexpr i64 kLongestIdleWaitNs = 100'000'000;
  image::Timer& timer = running.timer;
  const std::optional<i64> time = running.due_ns && timer.signal != 0 ? now(timer) : std::nullopt;
  if (!time) return std::nullopt;
  const bool is_due = *time >= *running.due_ns;
  const bool is_idle = std::exchange(running.seen_ns, *time) == *time;
  running.idle_wait_ns = is_idle ? std::clamp(2 * running.idle_wait_ns, kShortestWaitNs, kLongestIdleWaitNs) : 0;
  if (is_due) {
    const i64 missed = timer.interval_ns != 0 ? (*time - *running.due_ns) / timer.interval_ns : 0;
    timer.overrun = static_cast<i32>(std::min<i64>(missed, INT_MAX));
    send(timer);
    if (timer.interval_ns == 0) return running.due_ns = std::nullopt;
    *running.due_ns += (missed + 1) * timer.interval_ns;
  }
  // A process' clock runs as many times faster as it has threads that compute.
  const i64 speed =
      timer.clock == CLOCK_PROCESS_CPUTIME_ID ? std::max<i64>(static_cast<i64>(guest_.thread_count()), 1) : 1;
  const i64 wait = std::max((*running.due_ns - *time) / speed, running.idle_wait_ns);
  return counts_cpu(timer) || is_due ? std::max(wait, kShortestWaitNs) : wait;
}

void GuestTimers::on_tick() {
  const std::lock_guard lock(mutex_);
  if (timers_.empty() || guest_.is_ending()) return;
  Tracer& tracer = guest_.context.tracer;
  // The image has the timers by then, and the guest may go on here after all.
  if (guest_.freezing) return tracer.request_tick(milliseconds(10));
  for (auto& [id, running] : timers_)
    if (const std::optional<i64> wait = advance(running)) tracer.request_tick(std::chrono::nanoseconds(*wait));
}

}  // namespace omig::host
