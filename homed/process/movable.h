// SPDX-License-Identifier: Apache-2.0
// The two halves of why_stays(), for the mover, which needs their error codes and does not always need both.
#pragma once

#include "homed/process/reasons.h"
#include "lib/base/error.h"

namespace omig {

// Checks everything but the mappings and the descriptors (lib/os/open_descriptors.h).
Expected<> check_process(pid_t pid, const ReasonsQuery& query);

// Its children count only while it is frozen, because a freeze waits for the end of its own vfork.
Expected<> check_shared_tables(pid_t pid, pid_t parent, bool is_frozen);

inline constexpr u32 kMostMappings = 70'000;  // vm.max_map_count is 65530 by default.

// Checks that a process with so many threads and mappings is within every limit that home can know.
Expected<> check_limits(pid_t pid, u64 threads, u64 mappings);

// A deputy's own memory counts against its program's limits, so a guest must stay so far below those to come home.
u64 room_for_deputy(u64 threads);
// Checks that a deputy could work under this soft limit. `pid` is the process that has the program's memory.
Expected<> check_resource_limit(pid_t pid, u64 threads, u32 resource, u64 limit);

enum class OtherProcesses {
  visible,
  hidden,  // Memory that they could share is refused with ErrorCode::needs_root.
};

// Checks the mappings. It reads smaps, for which the kernel walks all page tables of the process.
Expected<MemoryFacts> check_memory(pid_t pid, const ReasonsQuery& query, OtherProcesses others);

// An unused pool of locked memory is a remote mapping with this path.
inline constexpr const char* kLockedPath = "[locked]";
inline constexpr u64 kMostLockedBytes = 256 << 10;
// `status` is the text of /proc/PID/status.
u64 locked_bytes(std::string_view status);
// Returns true if this private mapping has no file, and holds no more than an allocator's note of its size.
bool is_unused_pool(pid_t pid, const SharedMapping& mapping);

}  // namespace omig
