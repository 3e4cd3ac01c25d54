// SPDX-License-Identifier: Apache-2.0
// A process' view of the file system is its credentials, its root, its mounts and its confinement. The file server
// looks names up with its own, so it answers only for processes that have the same.
#pragma once

#include <optional>

#include "homed/host/files/name_protocol.h"

namespace omig::host {

// Returns the `joined` item for a process all of whose threads have this process' view, and nothing for any other.
std::optional<NameItem> membership_of(pid_t pid);

}  // namespace omig::host
