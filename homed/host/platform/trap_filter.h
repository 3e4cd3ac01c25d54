// SPDX-License-Identifier: Apache-2.0
// The local calls that the visited machine would answer differently from a guest's home.
#pragma once

#include <linux/filter.h>

#include <ctime>
#include <vector>

#include "lib/syscalls/filter.h"

namespace omig::host {

// A call that waits until a time of day. Its non-zero argument points to that time.
struct WaitUntil {
  syscalls::TracedCall call;
  clockid_t clock = CLOCK_REALTIME;
};

const std::vector<WaitUntil>& waits_until();

// Returns a second seccomp program, which stops local calls that involve the time of day or that only one kernel has.
const std::vector<sock_filter>& trap_filter(bool for_clocks, bool for_futexes);

}  // namespace omig::host
