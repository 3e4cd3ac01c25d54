// SPDX-License-Identifier: Apache-2.0
#include "homed/host/platform/trap_filter.h"

#include <linux/futex.h>
#include <sys/syscall.h>

#include <map>
#include <mutex>

#include "homed/host/platform/clock_shift.h"
#include "homed/host/platform/kernel_abilities.h"

namespace omig::host {
namespace {

using syscalls::TracedCall;

constexpr u64 kIntMask = 0xffffffff;
constexpr u64 kFutexCommand = 0x7f, kFutexCommandAndClock = kFutexCommand | FUTEX_CLOCK_REALTIME;

std::vector<TracedCall> calls_to_trap(bool for_clocks, bool for_futexes) {
  std::vector<TracedCall> calls;
  if (for_futexes) calls = {{kSysFutexWake}, {kSysFutexWait}, {kSysFutexRequeue}};
  if (!for_clocks) return calls;
  calls.push_back({SYS_time});
  calls.push_back({SYS_gettimeofday, {}, 0});
  for (clockid_t clock = 0; clock <= CLOCK_TAI; ++clock)
    if (ClockShift().of(clock)) calls.push_back({SYS_clock_gettime, {{0, kIntMask, static_cast<u64>(clock)}}});
  for (const WaitUntil& wait : waits_until())
    if (!for_futexes || wait.call.nr != kSysFutexWait) calls.push_back(wait.call);
  return calls;
}

}  // namespace

const std::vector<WaitUntil>& waits_until() {
  static const std::vector<WaitUntil> waits = [] {
    std::vector<WaitUntil> all{{{SYS_futex, {{1, kFutexCommand, FUTEX_LOCK_PI}}, 3}},
                               {{SYS_futex_waitv, {{4, kIntMask, CLOCK_REALTIME}}, 3}},
                               {{kSysFutexWait, {{5, kIntMask, CLOCK_REALTIME}}, 4}}};
    for (const u32 command : std::array<u32, 3>{FUTEX_WAIT_BITSET, FUTEX_WAIT_REQUEUE_PI, FUTEX_LOCK_PI2})
      all.push_back({{SYS_futex, {{1, kFutexCommandAndClock, command | FUTEX_CLOCK_REALTIME}}, 3}});
    for (const clockid_t clock : {CLOCK_REALTIME, CLOCK_REALTIME_ALARM, CLOCK_TAI})
      all.push_back(
          {{SYS_clock_nanosleep, {{0, kIntMask, static_cast<u64>(clock)}, {1, TIMER_ABSTIME, TIMER_ABSTIME}}, 2},
           clock});
    return all;
  }();
  return waits;
}

// libseccomp takes long to compile a program.
const std::vector<sock_filter>& trap_filter(bool for_clocks, bool for_futexes) {
  static std::mutex mutex;
  static std::map<std::pair<bool, bool>, std::vector<sock_filter>> programs;
  const std::lock_guard lock(mutex);
  std::vector<sock_filter>& program = programs[{for_clocks, for_futexes}];
  if (program.empty()) program = syscalls::build_tracing_filter(calls_to_trap(for_clocks, for_futexes));
  return program;
}

}  // namespace omig::host
