// SPDX-License-Identifier: Apache-2.0
// An access to shared memory that the deputy makes for its guest. It travels as a call with a number that no kernel
// has. This header is freestanding, as link.h is.
#pragma once

#include "lib/base/types.h"

namespace omig::wire {

// EngineHead::abilities has this bit if the engine knows both numbers below.
inline constexpr u64 kAbleToAccess = 1;

// The arguments are an Access, an address, a count of bytes, the operands and a place for the bytes as they were. The
// result is 0, or -EFAULT where the program's own instruction would raise a signal.
inline constexpr u32 kAccessCall = 0x10000;
// The arguments are the addresses of up to two futex words, with the lowest bit set for priority inheritance. Home's
// kernel treats them as robust mutexes of the deputy's thread, and the first as the one that it is locking or
// unlocking.
inline constexpr u32 kRobustCall = 0x10001;

enum class Access : u64 {
  load = 0,   // It has no operand.
  store = 1,  // It returns no bytes.
  // These are atomic, and take 1, 2, 4 or 8 bytes.
  exchange = 2,
  add = 3,
  bit_and = 4,
  bit_or = 5,
  bit_xor = 6,
  compare_exchange = 7,  // The expected value follows the new one. It also takes 16 aligned bytes.
};

}  // namespace omig::wire
