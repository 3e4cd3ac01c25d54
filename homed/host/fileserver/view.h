// SPDX-License-Identifier: Apache-2.0
// A process' view of the file system is its credentials, its root, its mounts and its confinement. The file server
// looks names up with its own, so it answers only for processes that have the same.
#pragma once

#include "homed/host/fileserver/name_protocol.h"

namespace omig::host {

inline constexpr const char* kWatchesFiles = "it watches who opens or reads files";

// Returns `joined` and the descriptors of a process all of whose threads have this process' view, or else `refused`.
NameMessage describe_process(const NameRequest& request, Membership membership);

// Returns the paths that its arguments may name, and those of the files that it has open for reading.
std::vector<std::string> likely_inputs(pid_t pid, const NameMessage& description);

}  // namespace omig::host
