// SPDX-License-Identifier: Apache-2.0
// Serves the kernel's requests, which name inodes, with operations that take paths. libfuse can do that too, but has
// one inode for each path, so a file that another node has replaced would share its pages with the new one.
#pragma once

#include "tools/omigfs/fuse_request.h"

namespace omig::tree {

// An operation that gets an open file gets the path under which that was opened. If `open` finds a handle in its
// argument, it is to open that file again.
struct PathOperations : fuse_operations {
  // These replace `access` and `statfs`, which take no open file.
  int (*check_access)(const char* path, int mode, fuse_file_info* file);
  int (*get_space)(const char* path, struct statvfs* into, fuse_file_info* file);
};

// This can be called only once.
fuse_lowlevel_ops by_inodes(const PathOperations& by_paths);

}  // namespace omig::tree
