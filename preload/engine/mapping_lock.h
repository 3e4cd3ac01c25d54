// SPDX-License-Identifier: Apache-2.0
// A deputy checks that it can access shared memory, and then does so without a handler for a fault. This readers-writer
// lock keeps another thread's mprotect or munmap from coming in between. Both sides hold it for one step.
#pragma once

#include "preload/engine/state.h"

namespace omig::engine {

class MappingLock {
 public:
  enum class Use : u32 { none = 0, access = 1, change = 1U << 16 };

  static Use use_of(u32 nr) { return nr == __NR_mprotect || nr == __NR_munmap ? Use::change : Use::none; }

  // A change keeps its count while it waits, so that accesses cannot starve it.
  explicit MappingLock(Use use) : count_(static_cast<u32>(use)) {
    constexpr u32 kAccesses = static_cast<u32>(Use::change) - 1;
    if (use == Use::none) return;
    while (__atomic_add_fetch(users_, count_, __ATOMIC_SEQ_CST) > kAccesses && use == Use::access) {
      __atomic_sub_fetch(users_, count_, __ATOMIC_SEQ_CST);
      while (load(users_) > kAccesses) pause_briefly();
    }
    while (use == Use::change && (load(users_) & kAccesses) != 0) pause_briefly();
  }
  ~MappingLock() {
    if (count_ != 0) __atomic_sub_fetch(users_, count_, __ATOMIC_SEQ_CST);
  }
  MappingLock(const MappingLock&) = delete;
  MappingLock& operator=(const MappingLock&) = delete;

 private:
  u32* const users_ = &state().mapping_users;
  const u32 count_;
};

}  // namespace omig::engine
