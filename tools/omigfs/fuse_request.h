// SPDX-License-Identifier: Apache-2.0
// What every operation of omigfs needs to know about the request that its thread is serving.
#pragma once

#define FUSE_USE_VERSION 312
#include <fuse.h>
#include <fuse_lowlevel.h>

#include <algorithm>
#include <optional>

#include "lib/os/proc.h"
#include "tools/omigfs/caller.h"

namespace omig::tree {

inline thread_local fuse_req_t current_request = nullptr;  // It is valid until it has been answered.
inline thread_local std::optional<Caller> current_caller;  // It is kept because libfuse reads the groups from /proc.

inline pid_t calling_thread() { return fuse_req_ctx(current_request)->pid; }

inline const Caller& caller() {
  if (current_caller) return *current_caller;
  const fuse_ctx* context = fuse_req_ctx(current_request);
  Caller& caller = current_caller.emplace(Caller{context->uid, context->gid, {}});
  if (caller.uid == 0 || geteuid() != 0) return caller;
  caller.groups.resize(1024);
  const int count = fuse_req_getgroups(current_request, static_cast<int>(caller.groups.size()), caller.groups.data());
  caller.groups.resize(static_cast<size_t>(std::clamp(count, 0, 1024)));
  return caller;
}

// The process of a thread; FUSE tells the thread.
inline pid_t process_of(pid_t thread) {
  return leading_integer<pid_t>(status_field(omig::read_file(proc_file(thread, "status")), "Tgid"));
}

// The writes of a thread that dumps core must go on.
inline bool is_caller_killed() {
  const std::optional<ProcStat> stat = read_raw_stat(calling_thread());
  return stat && stat->is_killed;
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
