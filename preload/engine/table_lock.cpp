// SPDX-License-Identifier: Apache-2.0
#include "preload/engine/table_lock.h"

#include "preload/engine/state.h"

namespace omig::engine {
namespace {

// state().table_users has the number of calls in these bits, and an epoch above them.
constexpr u32 kCountMask = 0xffff;

// accept and recvmsg are left out, because they mostly block.
bool uses_table(const wire::Call& call) {
  static constexpr u16 kCalls[] = {__NR_open,           __NR_openat,      __NR_openat2,      __NR_creat,
                                   __NR_close,          __NR_close_range, __NR_dup,          __NR_dup2,
                                   __NR_dup3,           __NR_pipe,        __NR_pipe2,        __NR_socket,
                                   __NR_socketpair,     __NR_eventfd2,    __NR_epoll_create, __NR_epoll_create1,
                                   __NR_timerfd_create, __NR_signalfd4,   __NR_memfd_create, __NR_inotify_init,
                                   __NR_inotify_init1,  __NR_pidfd_open,  __NR_getrlimit,    __NR_setrlimit,
                                   __NR_prlimit64};
  const auto command = static_cast<u32>(call.args[1]);
  bool is_listed = call.nr == __NR_fcntl && (command == kDuplicate || command == kDuplicateToClose);
  for (const u16 nr : kCalls) is_listed = is_listed || nr == call.nr;
  return is_listed;
}

}  // namespace

SharedTableLock::SharedTableLock(const wire::Call& call) : is_held_(uses_table(call)) {
  if (!is_held_) return;
  lock();
  epoch_ = __atomic_add_fetch(&state().table_users, 1, __ATOMIC_SEQ_CST) & ~kCountMask;
  unlock();
}

SharedTableLock::~SharedTableLock() {
  u32* const users = &state().table_users;
  for (u32 seen = load(users); is_held_ && (seen & ~kCountMask) == epoch_;)
    is_held_ = !__atomic_compare_exchange_n(users, &seen, seen - 1, false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST);
}

// A call that blocks, such as the open of a FIFO, has its number by then. A new epoch stops counting it. Unlike
// nanosleep, ppoll leaves the restart block of an interrupted sleep alone.
void await_table_users() {
  constexpr i64 kPauseNs = 50'000;
  constexpr u32 kMostPauses = 200;
  u32* const users = &state().table_users;
  for (u32 pauses = 0; (load(users) & kCountMask) != 0; ++pauses) {
    if (pauses == kMostPauses) return __atomic_store_n(users, (load(users) | kCountMask) + 1, __ATOMIC_SEQ_CST);
    Timespec pause{0, kPauseNs};
    sys(__NR_ppoll, 0, 0, addr(&pause), 0, 0);
  }
}

ExclusiveTableLock::ExclusiveTableLock() {
  lock();
  await_table_users();
}

ExclusiveTableLock::~ExclusiveTableLock() { unlock(); }

}  // namespace omig::engine
