// SPDX-License-Identifier: Apache-2.0
// Whether a process on this node may run on while its memory travels, and by how much it may grow meanwhile. The
// process must be in Daemon::moving.
#pragma once

#include "homed/daemon.h"

namespace omig {

// Adds to the order for a departure from home when the process is to be frozen or slowed.
void allow_pauses(Daemon& d, pid_t pid, Json* order);
// Returns 0 for a guest that is to be frozen at once, and nothing for one on another node. All guests must be gone by
// the deadline.
std::optional<u64> room_to_grow(Daemon& d, const VisitorKey& key, std::optional<i64> deadline_ms);

}  // namespace omig
