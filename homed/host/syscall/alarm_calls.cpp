// SPDX-License-Identifier: Apache-2.0
// alarm, and setitimer of ITIMER_REAL (files/held_alarm.h).
#include <sys/syscall.h>

#include "homed/host/process/home_room.h"
#include "homed/host/syscall/cached_calls.h"

namespace omig::host::cached {
namespace {

using Setting = HeldAlarm::Setting;
using std::chrono::microseconds;
using std::chrono::seconds;

// Returns nothing for what the kernel would refuse, and for a time beyond any that `alarm` takes.
std::optional<Setting> setting_of(const itimerval& timer) {
  const auto fits = [](const timeval& time) {
    return std::in_range<u32>(time.tv_sec) && time.tv_usec >= 0 && microseconds(time.tv_usec) < seconds(1);
  };
  const auto length = [](const timeval& time) { return seconds(time.tv_sec) + microseconds(time.tv_usec); };
  if (!fits(timer.it_value) || !fits(timer.it_interval)) return std::nullopt;
  return Setting{length(timer.it_value), length(timer.it_interval)};
}

// Returns nothing if it cannot be read.
std::optional<itimerval> wanted_by(const Request& request) {
  if (request.row.nr == SYS_alarm) return itimerval{.it_value = {static_cast<u32>(request.args[0]), 0}};
  return request.args[1] == 0 ? itimerval{} : request.read<itimerval>(request.args[1]);
}

// `alarm` rounds to the nearest second, but never says 0 of a timer that runs.
Verdict answer_with(const Request& request, const itimerval& before) {
  if (const auto [whole, parts] = before.it_value; request.row.nr == SYS_alarm)
    return Verdict::answer(static_cast<u32>(whole + ((whole == 0 && parts != 0) || parts >= 500'000 ? 1 : 0)));
  return Verdict::answer(request.args[2] == 0 || request.write(request.args[2], before) ? 0 : -EFAULT);
}

}  // namespace

// Sets that go home do so within the thread's turn, so that none of them crosses another.
Verdict alarm(Request& request) {
  if (request.row.nr == SYS_setitimer && request.int_arg(0) != ITIMER_REAL) return Verdict::forward();
  HeldAlarm& held = request.guest().cache.alarm;
  const auto turn = request.may_block ? std::unique_lock(held.turn) : std::unique_lock(held.turn, std::try_to_lock);
  if (!turn) return Verdict::needs_worker();
  if (!request.guest().can_post() || protection_interval(request.guest()).count() != 0) {
    held.give_back();
    return Verdict::forward();
  }
  const std::optional<itimerval> wanted = wanted_by(request);
  if (!wanted) return Verdict::forward();
  const std::optional<Setting> setting = setting_of(*wanted);
  const bool can_hold = setting && HeldAlarm::can_hold(*setting);
  if (const std::optional<Setting> before = can_hold ? held.exchange(*setting) : std::nullopt)
    return answer_with(request, HeldAlarm::to_itimerval(*before));
  if (!request.may_block) return Verdict::needs_worker();
  held.give_back();
  const itimerval for_home = can_hold ? itimerval{} : *wanted;
  itimerval before{};
  const long result = request.home.call(
      SYS_setitimer, {ITIMER_REAL, Argument::in(bytes_of(for_home)), Argument::out(writable_bytes_of(&before))});
  if (result != 0) return Verdict::answer(result);
  if (can_hold) held.take_over(*setting);
  return answer_with(request, before);
}

}  // namespace omig::host::cached
