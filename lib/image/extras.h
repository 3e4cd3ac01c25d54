// SPDX-License-Identifier: Apache-2.0
// The parts of a process that were added to the image after its format was fixed. They travel as JSON behind it, and
// only to a host that has asked for them (homed/host/migrate/extras.h).
#pragma once

#include <array>
#include <vector>

#include "lib/image/usage.h"

namespace omig::image {

// ITIMER_VIRTUAL or ITIMER_PROF, laid out as struct itimerval.
struct IntervalTimer {
  i64 interval_s = 0, interval_us = 0;
  i64 left_s = 0, left_us = 0;

  bool is_armed() const { return left_s != 0 || left_us != 0; }
};
// The timer at index i is ITIMER_VIRTUAL + i.
using ProfilingTimers = std::array<IntervalTimer, 2>;

// A POSIX timer that home cannot run for a guest, because it counts the guest's CPU time or signals one thread.
struct Timer {
  i32 id = 0;
  i32 clock = 0;       // This is a clockid_t that is not negative.
  i32 clock_tid = 0;   // CLOCK_THREAD_CPUTIME_ID counts this thread's time.
  i32 signal = 0;      // It is 0 for SIGEV_NONE.
  i32 target_tid = 0;  // It is 0 if the signal is for the process.
  i32 overrun = 0;
  u64 value = 0;
  i64 left_ns = 0;  // It is 0 if the timer is not armed.
  i64 interval_ns = 0;
};

struct Extras {
  ProfilingTimers profiling;
  std::vector<Timer> timers;
  std::vector<i32> proc_fds;  // These descriptors may be of the process' own files in /proc.
  MemoryUse elsewhere;        // This is what it has used on all nodes but home.
  MemoryUse unrecorded;       // This part of that is not in the ledger yet.

  bool has_timers() const { return !timers.empty() || profiling[0].is_armed() || profiling[1].is_armed(); }
};

}  // namespace omig::image
