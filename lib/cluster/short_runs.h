// SPDX-License-Identifier: Apache-2.0
// A short program has been placed at its start, and its memory has grown since. Moving it then only evens out the
// waiting, at a cost in CPU time, unless another node is idle or far emptier for most of its remaining work.
#pragma once

#include "lib/cluster/programs.h"

namespace omig::cluster {

// Returns the CPU time that sending so much memory takes.
double sending_ms(u64 bytes);
// The same for a whole move.
double moving_ms(u64 anonymous_bytes, u32 threads);
// Returns true if a node that would take the process is idle, or would run it 2.5 times as fast.
bool has_clear_target(const PlacementState& state, const Candidate& c);
// Returns true if its program is short, and it has not taken twice as long as usual.
bool is_known_short(const Candidate& c);
bool may_end_too_soon(const Candidate& c, bool is_target_clear);

// A late visit may see only how a program writes its results, and must not keep all its later runs at home. Returns
// the share of the run for which the visit's rates are taken to hold.
double share_shown_by_visit(double visit_cpu_ms, double earlier_cpu_ms);

// A forked child has memory to carry, so it is placed at once only if its siblings' runs say that this pays. Any other
// is left to balancing.
StartWish fork_wish(const Program* siblings, double cpu_ms, u64 rss_bytes);

}  // namespace omig::cluster
