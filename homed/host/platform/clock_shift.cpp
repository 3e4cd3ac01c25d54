// SPDX-License-Identifier: Apache-2.0
#include "homed/host/platform/clock_shift.h"

#include <chrono>
#include <limits>

#include "lib/base/clocks.h"

namespace omig::host {
namespace {

// The result is never too small, because CLOCK_MONOTONIC is read first.
i64 ahead_of_monotonic(clockid_t clock) {
  const i64 monotonic = clock_ns(CLOCK_MONOTONIC);
  return clock_ns(clock) - monotonic;
}

}  // namespace

timespec timespec_from_ns(i64 ns) {
  const std::chrono::nanoseconds time(ns);
  const auto seconds = std::chrono::floor<std::chrono::seconds>(time);
  return {seconds.count(), (time - seconds).count()};
}

ClockShift ClockShift::here(i64 monotonic_offset_ns) {
  // A time namespace shifts CLOCK_MONOTONIC_RAW along with CLOCK_MONOTONIC.
  return {ahead_of_monotonic(CLOCK_REALTIME) - monotonic_offset_ns, ahead_of_monotonic(CLOCK_TAI) - monotonic_offset_ns,
          ahead_of_monotonic(CLOCK_MONOTONIC_RAW)};
}

std::optional<ClockShift::Derivation> ClockShift::of(clockid_t clock) const {
  switch (clock) {
    case CLOCK_REALTIME:
    case CLOCK_REALTIME_ALARM: return Derivation{CLOCK_MONOTONIC, realtime_ns};
    case CLOCK_REALTIME_COARSE: return Derivation{CLOCK_MONOTONIC_COARSE, realtime_ns};
    case CLOCK_TAI: return Derivation{CLOCK_MONOTONIC, tai_ns};
    case CLOCK_MONOTONIC_RAW: return Derivation{CLOCK_MONOTONIC, raw_ns};
    default: return std::nullopt;
  }
}

i64 ClockShift::now_ns(clockid_t clock, i64 monotonic_offset_ns) const {
  const Derivation derived = of(clock).value_or(Derivation{clock, 0});
  return clock_ns(derived.base) + monotonic_offset_ns + derived.ahead_ns;
}

timespec ClockShift::local_deadline(clockid_t clock, timespec deadline, i64 monotonic_offset_ns) const {
  constexpr i64 kSecondNs = 1'000'000'000;
  constexpr time_t kNever = std::numeric_limits<i64>::max() / kSecondNs;
  const std::optional<Derivation> derived = of(clock);
  // The kernel refuses an invalid one as it stands.
  if (!derived || deadline.tv_sec < 0 || deadline.tv_sec >= kNever || deadline.tv_nsec < 0 ||
      deadline.tv_nsec >= kSecondNs)
    return deadline;
  const i64 later_ns = ahead_of_monotonic(clock) - monotonic_offset_ns - derived->ahead_ns;
  timespec local = timespec_from_ns(later_ns + deadline.tv_nsec);
  local.tv_sec += deadline.tv_sec;
  return local.tv_sec < 0 ? timespec{} : local;
}

}  // namespace omig::host
