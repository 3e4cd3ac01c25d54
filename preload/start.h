// SPDX-License-Identifier: Apache-2.0
// A program that its user has sent to a node, or that homed knows to be worth placing, waits before its main function
// until it is where it is to run. This is freestanding.
#pragma once

#include "lib/base/types.h"

namespace omig {

// `job` and `start` are the values of OMIG_JOB and OMIG_START, or null. `socket_path` is homed's control socket. If the
// program cannot go where it was sent, one line on stderr says why.
void await_placement(const char* job, const char* start, const char* socket_path);

// Where Yama restricts ptrace to descendants, homed's movers must be allowed it, whichever homed there will be; no more
// than what every process of this user may do elsewhere. A child does not inherit that. Without Yama the call fails.
bool allow_tracers();

// Returns true if the user has chosen a node for the calling process.
bool is_sent_to_node(const char* job, const char* start);

// Returns true if homed has listed the calling program as worth placing.
bool is_known_program(const char* socket_path);

// Returns true if homed wants to hear of the program with this path before its loader runs
// (homed/sched/early_starts.h).
bool is_placed_early(const char* path, const char* socket_path);
// Tells homed, without waiting, that a child has executed such a program. With 0 the caller is about to.
void announce_launch(int child, const char* socket_path);

// Asks homed to bring the process of a thread home, and waits for that. Returns false if it has not come.
bool bring_home(u64 tid, const char* socket_path);

}  // namespace omig
