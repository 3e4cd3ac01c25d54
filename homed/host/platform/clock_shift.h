// SPDX-License-Identifier: Apache-2.0
// The clocks that a time namespace leaves alone. Where the visited node's time of day differs from home's, a guest's
// is derived from its CLOCK_MONOTONIC, so it does not go back at a move and ignores whoever sets the clock here.
#pragma once

#include <ctime>
#include <optional>

#include "lib/base/types.h"

namespace omig::host {

// How far each of these clocks is ahead of CLOCK_MONOTONIC.
struct ClockShift {
  i64 realtime_ns = 0, tai_ns = 0, raw_ns = 0;

  // Returns this node's, for a process whose CLOCK_MONOTONIC is so far ahead of this node's.
  static ClockShift here(i64 monotonic_offset_ns = 0);

  struct Derivation {
    clockid_t base = CLOCK_MONOTONIC;
    i64 ahead_ns = 0;
  };
  // Returns nothing for a clock that is not shifted.
  std::optional<Derivation> of(clockid_t clock) const;
  // Returns what the clock tells a guest, which must not be a clock of CPU time.
  i64 now_ns(clockid_t clock, i64 monotonic_offset_ns) const;
  // Returns the time on this node's clock at which the guest's reaches `deadline`.
  timespec local_deadline(clockid_t clock, timespec deadline, i64 monotonic_offset_ns) const;

  bool operator==(const ClockShift&) const = default;
};

// The nanoseconds of the result are never negative.
timespec timespec_from_ns(i64 ns);

}  // namespace omig::host
