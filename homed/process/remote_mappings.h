// SPDX-License-Identifier: Apache-2.0
// Chooses the shared mappings whose bytes stay at home while their process is away (docs/internals/shared-memory.md).
#pragma once

#include "homed/process/movable.h"

namespace omig {

// Returns false for a process whose engine is too old to access memory for a guest.
bool can_have_remote_mappings(pid_t pid);

// Takes all shared mappings of a process, and returns its segments and its remote mappings. The others are copied.
Expected<std::vector<SharedMapping>> choose_remote_mappings(pid_t pid, std::vector<SharedMapping> mappings,
                                                            const ReasonsQuery& query, OtherProcesses others);

}  // namespace omig
