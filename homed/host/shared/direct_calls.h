// SPDX-License-Identifier: Apache-2.0
// The calls that a deputy executes on its own mapping of shared memory.
#pragma once

#include <linux/futex.h>
#include <sys/syscall.h>

#include <algorithm>
#include <array>

#include "lib/base/types.h"

namespace omig::host {

struct FutexCommand {
  explicit FutexCommand(u64 operation) : command(static_cast<u32>(operation) & FUTEX_CMD_MASK) {}

  bool locks() const { return command == FUTEX_LOCK_PI || command == FUTEX_LOCK_PI2; }
  bool requeues_to_lock() const { return command == FUTEX_WAIT_REQUEUE_PI || command == FUTEX_CMP_REQUEUE_PI; }
  bool has_timeout() const {
    return command == FUTEX_WAIT || command == FUTEX_WAIT_BITSET || command == FUTEX_WAIT_REQUEUE_PI || locks();
  }
  bool has_second_word() const {
    return command == FUTEX_REQUEUE || command == FUTEX_CMP_REQUEUE || command == FUTEX_WAKE_OP || requeues_to_lock();
  }

  u32 command;
};

// The buffer is the second argument, and its length the third.
inline bool transfers_plain_buffer(u32 nr) {
  constexpr std::array<u32, 6> kCalls{SYS_read, SYS_write, SYS_pread64, SYS_pwrite64, SYS_recvfrom, SYS_sendto};
  return std::ranges::count(kCalls, nr) != 0;
}

}  // namespace omig::host
