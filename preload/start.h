// SPDX-License-Identifier: Apache-2.0
// A program that its user has sent to a node, or that homed knows to be worth placing, waits before its main function
// until it is where it is to run. This is freestanding.
#pragma once

#include "lib/base/types.h"

namespace omig {

// `job` and `start` are the values of OMIG_JOB and OMIG_START, or null. `socket_path` is homed's control socket. If the
// program cannot go where it was sent, one line on stderr says why.
void await_placement(const char* job, const char* start, const char* socket_path);

// Asks homed to bring the process of a thread home, and waits for that. Returns false if it has not come.
bool bring_home(u64 tid, const char* socket_path);

}  // namespace omig
