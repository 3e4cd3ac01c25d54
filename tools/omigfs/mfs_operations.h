// SPDX-License-Identifier: Apache-2.0
// The directory mfs/ of omigfs, in which N/PATH is node N's file (docs/internals/mfs.md).
#pragma once

#include "tools/omigfs/inode_operations.h"

namespace omig::tree {

// Returns operations that serve mfs/ and leave all other paths to `others`. It can be called only once.
PathOperations with_mfs(const fuse_operations& others, const std::string& state_dir, const std::string& mount_point);

}  // namespace omig::tree
