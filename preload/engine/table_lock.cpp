// SPDX-License-Identifier: Apache-2.0
#include "preload/engine/table_lock.h"

#include "preload/engine/state.h"

namespace omig::engine {
namespace {

// state().table_users has the number of calls in these bits, and an epoch above them.
constexpr u32 kCountMask = 0xffff;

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

// A call that blocks, such as the open of a FIFO, has its number by then. A new epoch stops counting it.
void await_table_users() {
  constexpr u32 kMostPauses = 200;
  u32* const users = &state().table_users;
  for (u32 pauses = 0; (load(users) & kCountMask) != 0; ++pauses) {
    if (pauses == kMostPauses) return __atomic_store_n(users, (load(users) | kCountMask) + 1, __ATOMIC_SEQ_CST);
    pause_briefly();
  }
}

ExclusiveTableLock::ExclusiveTableLock() {
  lock();
  await_table_users();
}

ExclusiveTableLock::~ExclusiveTableLock() { unlock(); }

}  // namespace omig::engine
