// SPDX-License-Identifier: Apache-2.0
// The rights of a mover that root's homed has started for one user.
#pragma once

#include <sys/types.h>

#include <string>
#include <vector>

#include "lib/base/error.h"

namespace omig::host {

struct UserRights {
  uid_t uid = 0;
  gid_t gid = 0;
  std::vector<gid_t> groups;
};

// Changes to a directory in which the user's mover may write. The user's other processes cannot reach it.
Expected<> enter_cache_directory(const std::string& state_dir, const UserRights& user);

// Gives up root for good, and becomes undumpable so that the user cannot read the keys of its connections. It keeps
// CAP_SYS_PTRACE only if Yama allows no tracing without it. The process must have a single thread.
Expected<> assume_rights(const UserRights& user);

// Returns false if this process lacks a right that it needs to move that one. A process that has ended needs none.
bool may_inspect(pid_t pid);

}  // namespace omig::host
