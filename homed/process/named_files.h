// SPDX-License-Identifier: Apache-2.0
// A file with a name is never one process' own memory (sharing.h): anybody may open it at any moment, and a copy that
// is written back later would undo their changes. The one exception is a JVM's performance counters, which only that
// JVM writes.
#pragma once

#include "homed/process/sharing.h"
#include "lib/os/settled.h"

namespace omig {

// Returns true if `path` is where the JVM with this pid keeps its performance counters.
bool is_jvm_counters(pid_t pid, std::string_view path);

// Packages replace their files, and do not write to them. So a copy of one is checked only now and then.
bool is_installed_file(std::string_view path);
// Shortens a path for a reason, for which the anchor has 95 characters. Its end says most.
std::string end_of_path(const std::string& path);

// Says why one of these mappings keeps `pid` at home whoever else uses it: it can write to a file that has a name.
std::optional<std::string> why_named_file(pid_t pid, const std::vector<SharedMapping>& mappings);

// A worker of a pool that is spawned, and not forked, opens its parent's semaphores only once it has started.
bool is_likely_to_share(pid_t pid, bool has_program_shared);
// Returns true if a process that has come home for this reason might have stayed, had it been expected to share.
bool is_return_for_sharing(std::string_view reason);

inline constexpr const char* kNeedsSharedMemory = "it needs shared memory";

// Memory without a name is lent instead, and a semaphore is only read in order to be written.
bool may_be_replicated(std::string_view path);
inline constexpr size_t kMostReplicatedViews = 128;  // Each takes a descriptor of the host's.

// False if why_shared_by_now can find nothing, whatever other processes do, until this one changes its mappings.
bool has_shareable_mappings(pid_t pid);

}  // namespace omig
