// SPDX-License-Identifier: Apache-2.0
// Calls on timers that home cannot run while their process is away (process/guest_timers.h).
#include <sys/syscall.h>
#include <sys/time.h>

#include "homed/host/process/home_room.h"
#include "homed/host/signal/signal_relay.h"
#include "homed/host/syscall/handlers.h"

namespace omig::host::handlers {
namespace {

// A checkpoint has no place for these timers.
bool must_time_at_home(const Guest& guest) { return protection_interval(guest).count() != 0; }

Verdict interval_timer(Request& request) {
  const i32 which = request.int_arg(0);
  if (which != ITIMER_VIRTUAL && which != ITIMER_PROF) return Verdict::forward();
  if (request.row.nr == SYS_getitimer) return Verdict::run_here();
  if (must_time_at_home(request.guest())) return Verdict::forward();
  if (!request.guest().timers.may_profile()) {
    request.guest().timers.note_profiling();
    request.guest().signals->request_scan();
  }
  return Verdict::run_here();
}

// What is left to the usual way runs at home, or takes the process there.
Verdict create_timer(Request& request) {
  Guest& guest = request.guest();
  const bool has_event = request.args[1] != 0;
  const std::optional<sigevent> event = has_event ? request.read<sigevent>(request.args[1]) : sigevent{};
  image::Timer timer{.clock = request.int_arg(0), .signal = SIGALRM};
  if (!event || must_time_at_home(guest) || guest.timers.count() >= kMostTimers ||
      !resolve_clock(&timer, guest.home_pid.value, request.thread.home_tid.value))
    return Verdict::forward();
  const bool is_directed = event->sigev_notify == SIGEV_THREAD_ID;
  if (!is_directed && timer.clock != CLOCK_PROCESS_CPUTIME_ID && timer.clock != CLOCK_THREAD_CPUTIME_ID)
    return Verdict::forward();
  if (!request.may_block) return Verdict::needs_worker();
  const long result =
      request.home.call(SYS_timer_create, {request.args[0], has_event ? Argument::in(bytes_of(*event)) : Argument(0),
                                           Argument::out(writable_bytes_of(&timer.id))});
  if (result != 0) return Verdict::answer(result);
  if (!request.write(request.args[2], timer.id)) {
    request.home.call(SYS_timer_delete, {timer.id});
    return Verdict::answer(-EFAULT);
  }
  if (has_event) timer.signal = event->sigev_notify == SIGEV_NONE ? 0 : event->sigev_signo;
  if (timer.signal < 0 || timer.signal >= NSIG) return Verdict::answer(-EINVAL);  // No kernel accepts that.
  timer.value = has_event ? reinterpret_cast<u64>(event->sigev_value.sival_ptr) : static_cast<u32>(timer.id);
  timer.target_tid = is_directed ? event->_sigev_un._tid : 0;
  guest.timers.add(timer);
  return Verdict::answer(0);
}

Verdict answer_with_setting(const Request& request, u64 at, const std::optional<itimerspec>& setting) {
  return Verdict::answer(!setting ? -EINVAL : request.write(at, *setting) ? 0 : -EFAULT);
}

Verdict set_timer(Request& request) {
  const auto is_valid = [](const timespec& t) { return t.tv_sec >= 0 && t.tv_nsec >= 0 && t.tv_nsec < 1'000'000'000; };
  const std::optional<itimerspec> setting = request.read<itimerspec>(request.args[2]);
  if (!setting) return Verdict::answer(request.args[2] == 0 ? -EINVAL : -EFAULT);
  if (!is_valid(setting->it_value) || !is_valid(setting->it_interval)) return Verdict::answer(-EINVAL);
  const auto before = request.guest().timers.set(request.int_arg(0), *setting, (request.args[1] & TIMER_ABSTIME) != 0);
  return before && request.args[3] == 0 ? Verdict::answer(0) : answer_with_setting(request, request.args[3], before);
}

}  // namespace

Verdict timer(Request& request) {
  const u32 nr = request.row.nr;
  if (nr == SYS_getitimer || nr == SYS_setitimer) return interval_timer(request);
  if (nr == SYS_timer_create) return create_timer(request);
  GuestTimers& timers = request.guest().timers;
  const i32 id = request.int_arg(0);
  const std::optional<i32> delivered = request.guest().signals->queue().with_overruns([&](TimerOverruns& overruns) {
    if (nr == SYS_timer_settime) overruns.note_setting(id);
    if (nr == SYS_timer_delete) overruns.remove(id);
    return overruns.last_delivered(id);
  });
  if (nr == SYS_timer_getoverrun && delivered) return Verdict::answer(*delivered);
  const std::optional<i32> overrun = timers.overrun(id);
  if (!overrun) return Verdict::forward();
  switch (nr) {
    case SYS_timer_settime: return set_timer(request);
    case SYS_timer_gettime: return answer_with_setting(request, request.args[1], timers.get(id));
    case SYS_timer_getoverrun: return Verdict::answer(*overrun);
    default: timers.remove(id); return Verdict::forward();
  }
}

}  // namespace omig::host::handlers
