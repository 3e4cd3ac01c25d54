// SPDX-License-Identifier: Apache-2.0
// The calls with which a JVM sets up its performance counters. They become a segment here, as they would in a move from
// home, so that it need not go there and leave again.
#pragma once

#include "homed/host/syscall/request.h"

namespace omig::host {

// Returns true if this writable shared mapping could become a segment, should its path be that of the counters.
bool may_map_counters(const Request& request);
Verdict map_counters(Request& request, const std::string& path, const struct stat& status);
// This gets the result of every flock.
Verdict retry_lock_of_counters(Request& request, i64 result);

}  // namespace omig::host
