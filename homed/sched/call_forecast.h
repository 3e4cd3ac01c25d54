// SPDX-License-Identifier: Apache-2.0
// Says what calls a process at home would make away, per second of its CPU time.
#pragma once

#include "homed/daemon.h"
#include "lib/cluster/away_cost.h"

namespace omig {

inline constexpr i64 kShown_ms = 1'000;  // Until this age a process is judged by what its program did before.

// This follows from what the scans have seen of it.
cluster::Calls calls_lately(const Daemon& d, const Process& p);
// This follows from its totals, for one that is too young for the scans.
cluster::Calls calls_so_far(Daemon& d, const Process& p);
// This adds what hosts have counted, of it or else of its program. `c` must have its ages.
void foresee_calls(const Daemon& d, const Process& p, const cluster::Program* known, cluster::Candidate* c);

}  // namespace omig
