// SPDX-License-Identifier: Apache-2.0
// A sem_t as glibc has had it since 2.21. Processes with different releases share these, so the layout is stable.
#pragma once

#include "lib/abi/direct_calls.h"
#include "preload/engine/sys.h"

namespace omig::engine {

class Semaphore {
 public:
  // Both return the value before. They leave it alone if it is at its limit.
  u32 take() { return static_cast<u32>(add(-1, 0)); }
  u32 post() {
    constexpr u64 kWake = 1, kPrivate = 128;
    // A waiter may destroy the semaphore as soon as it has been posted.
    const u64 wake = kWake | (~sharing_ & kPrivate);
    const u64 before = add(1, direct::kMostSemaphoreValue);
    if (before >> 32 != 0) sys(__NR_futex, addr(this), wake, 1);
    return static_cast<u32>(before);
  }

 private:
  u64 add(i64 step, u32 limit) {
    u64 before = __atomic_load_n(&word_, __ATOMIC_RELAXED);
    while (static_cast<u32>(before) != limit)
      if (__atomic_compare_exchange_n(&word_, &before, before + step, false, __ATOMIC_SEQ_CST, __ATOMIC_RELAXED)) break;
    return before;
  }

  u64 word_;     // Its lower half is the value, and its upper half counts the waiters.
  u32 sharing_;  // This is FUTEX_PRIVATE_FLAG if other processes may use it, and otherwise 0.
};

}  // namespace omig::engine
