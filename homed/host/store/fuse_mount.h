// SPDX-License-Identifier: Apache-2.0
// Makes a FUSE file system that is mounted nowhere, so that only the holder of its descriptor reaches it.
#pragma once

#include <sys/types.h>

#include "lib/os/fd.h"

namespace omig::host {

struct FuseMount {
  Fd device;  // Its requests are read from this.
  Fd root;

  explicit operator bool() const { return device && root; }
};

// Only `user`, with the group of the same number, can open its files, unless the caller is not root: then only the
// caller can. Returns an empty one if this node does not allow it. The caller must have one thread.
FuseMount mount_fuse(uid_t user);

}  // namespace omig::host
