// SPDX-License-Identifier: Apache-2.0
// What every operation of omigfs needs to know about the request that its thread is serving.
#pragma once

#define FUSE_USE_VERSION 312
#include <fuse.h>

#include <algorithm>

#include "lib/os/proc.h"
#include "tools/omigfs/caller.h"

namespace omig::tree {

inline Caller caller() {
  const fuse_context* context = fuse_get_context();
  Caller caller{context->uid, context->gid, {}};
  if (caller.uid == 0 || geteuid() != 0) return caller;
  caller.groups.resize(1024);
  const int count = fuse_getgroups(static_cast<int>(caller.groups.size()), caller.groups.data());
  caller.groups.resize(static_cast<size_t>(std::clamp(count, 0, 1024)));
  return caller;
}

// The process of a thread; FUSE tells the thread.
inline pid_t process_of(pid_t thread) {
  return leading_integer<pid_t>(status_field(omig::read_file(proc_file(thread, "status")), "Tgid"));
}

// The kernel takes ENOSYS for "this file system has no such operation", and never asks again.
template <class Body>
int guarded(Body&& body) noexcept {
  try {
    const int status = body();
    return status == -ENOSYS ? -EOPNOTSUPP : status;
  } catch (const std::bad_alloc&) {
    return -ENOMEM;
  } catch (...) {
    return -EIO;
  }
}

}  // namespace omig::tree
