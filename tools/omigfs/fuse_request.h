// SPDX-License-Identifier: Apache-2.0
// What every operation of omigfs needs to know about the request that its thread is serving.
#pragma once

#define FUSE_USE_VERSION 312
#include <fuse.h>
#include <fuse_lowlevel.h>

#include <algorithm>
#include <csignal>

#include "lib/os/proc.h"
#include "tools/omigfs/caller.h"

namespace omig::tree {

inline thread_local fuse_req_t current_request = nullptr;  // It is valid until it has been answered.

inline pid_t calling_thread() { return fuse_req_ctx(current_request)->pid; }

inline Caller caller() {
  const fuse_ctx* context = fuse_req_ctx(current_request);
  Caller caller{context->uid, context->gid, {}};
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

// A fatal signal leaves SIGKILL pending for each thread. One that is closing its files has PF_SIGNALED instead, and
// so has one that dumps core, whose writes must go on.
inline bool is_caller_killed() {
  constexpr u64 kSignaled = 0x400, kDumpsCore = 0x200;
  constexpr size_t kFlagsAt = 6, kPendingAt = 28;  // These count from the field behind the name.
  const std::string stat = omig::read_file(proc_file(calling_thread(), "stat"));
  if (!stat.contains(") ")) return false;
  const auto fields = split_at(std::string_view(stat).substr(stat.rfind(") ") + 2), ' ');
  return fields.size() > kPendingAt &&
         ((leading_integer<u64>(fields[kFlagsAt]) & (kSignaled | kDumpsCore)) == kSignaled ||
          (leading_integer<u64>(fields[kPendingAt]) & 1 << (SIGKILL - 1)) != 0);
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
