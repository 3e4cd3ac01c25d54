// SPDX-License-Identifier: Apache-2.0
// The kernel gives each descriptor of the engine's the lowest free number at first, and the engine raises RLIMIT_NOFILE
// to move it. A readers-writer lock keeps the calls of the program's other threads from meeting either.
// The relay thread must use neither class, because whoever stops it waits for it with state().lock held.
#pragma once

#include "lib/wire/link.h"
#include "preload/engine/sys.h"

namespace omig::engine {

// accept and recvmsg are left out, because they mostly block. An older host would not mark these calls, so the engine
// has its own list.
inline bool uses_table(const wire::Call& call) {
  static constexpr u16 kCalls[] = {
      // These make descriptors.
      __NR_open, __NR_openat, __NR_openat2, __NR_creat, __NR_open_by_handle_at, __NR_dup, __NR_dup2, __NR_dup3,
      __NR_pipe, __NR_pipe2, __NR_socket, __NR_socketpair, __NR_eventfd, __NR_eventfd2, __NR_epoll_create,
      __NR_epoll_create1, __NR_timerfd_create, __NR_signalfd, __NR_signalfd4, __NR_memfd_create, __NR_inotify_init,
      __NR_inotify_init1, __NR_fanotify_init, __NR_mq_open, __NR_pidfd_open, __NR_pidfd_getfd,
      // These close them, or use their limit.
      __NR_close, __NR_close_range, __NR_getrlimit, __NR_setrlimit, __NR_prlimit64};
  const auto command = static_cast<u32>(call.args[1]);
  bool is_listed = call.nr == __NR_fcntl && (command == kDuplicate || command == kDuplicateToClose);
  for (const u16 nr : kCalls) is_listed = is_listed || nr == call.nr;
  return is_listed;
}

// This is held around one of the program's calls. It does nothing unless that depends on free numbers or their limit.
class SharedTableLock {
 public:
  explicit SharedTableLock(const wire::Call& call);
  ~SharedTableLock();
  SharedTableLock(const SharedTableLock&) = delete;
  SharedTableLock& operator=(const SharedTableLock&) = delete;

 private:
  bool is_held_;
  u32 epoch_ = 0;
};

// Waits for those calls. The caller has state().lock, which keeps new ones out.
void await_table_users();

// This has state().lock, and has waited for those calls.
class ExclusiveTableLock {
 public:
  ExclusiveTableLock();
  ~ExclusiveTableLock();
  ExclusiveTableLock(const ExclusiveTableLock&) = delete;
  ExclusiveTableLock& operator=(const ExclusiveTableLock&) = delete;
};

}  // namespace omig::engine
