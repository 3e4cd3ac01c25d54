// SPDX-License-Identifier: Apache-2.0
// A process' view of the file system is its credentials, its root, its mounts and its confinement. The file server
// looks names up with its own, so it answers only for processes that have the same, but for Landlock (confinement.h).
#pragma once

#include "homed/host/fileserver/name_protocol.h"

namespace omig::host {

inline constexpr const char* kWatchesFiles = "it watches who opens or reads files";

// Returns `joined` and the descriptors of a process all of whose threads have this process' view, or else `refused`.
NameMessage describe_process(const NameRequest& request, Membership membership);

// Returns true if a mount covers the working directory of the process, so that its path has led to `found`.
bool is_on_other_mount(pid_t pid, const NameItem& found);

// Returns the first paths that the words of a /proc/PID/cmdline may name.
std::vector<std::string> paths_in_arguments(const std::string& cwd, std::string_view command_line, size_t most);

inline constexpr size_t kMostLikelyInputs = 64;
// Returns the paths of the files that a process has open for reading, and those that its arguments may name.
std::vector<std::string> likely_inputs(const NameMessage& description, std::string_view command_line);

}  // namespace omig::host
