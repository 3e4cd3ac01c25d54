// SPDX-License-Identifier: Apache-2.0
// Makes a remote mapping of a file or System V segment while its process is away (docs/internals/shared-memory.md).
#pragma once

#include "homed/host/syscall/request.h"
#include "homed/process/named_files.h"

namespace omig::host {

// Executes mmap at home, and then here for the descriptor at kRemoteMmapFd. The thread stands behind its call.
bool map_on_both_nodes(GuestThread& thread, const std::array<u64, 6>& arguments);

// The guest gets the mapping's empty file at this number, so it must not map another through it.
inline constexpr HomeFd kRemoteMmapFd{2};

// Returns true if the mmap may be one of those that need neither replicas nor the full filter.
bool may_be_library_mapping(const Request& request);

// Serves a shared mmap of the file with this path and status, on a worker. Unusual ones send the process home.
Verdict map_remotely(Request& request, const std::string& path, const struct stat& status);

// These serve shmat and shmdt. They return nothing if the process must go home.
std::optional<Verdict> attach_segment(Request& request);
std::optional<Verdict> detach_segment(Request& request);

}  // namespace omig::host
