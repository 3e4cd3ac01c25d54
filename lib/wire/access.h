// SPDX-License-Identifier: Apache-2.0
// An access to shared memory that the deputy makes for its guest. It travels as a call with a number that no kernel
// has. This header is freestanding, as link.h is.
#pragma once

#include "lib/base/types.h"
#include "lib/wire/numbers.h"

namespace omig::wire {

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
  // The operand is a key. It returns a PageDigest (pages.h) for each block, of which the last may be shorter. That of a
  // block which cannot be read is all zeros. The sixth argument is room for a block. Older engines fail with EINVAL.
  digest = 8,
  // The address is 0, and the operand a list of iovecs. Their bytes are loaded in order, but not atomically, and no
  // address can cause a signal. The sixth argument is the room for them, and the result how many have come. Older
  // engines fail with EFAULT.
  gather = 9,
  // These are glibc's sem_trywait and sem_post. They need only the address, and their result is the value before.
  take_semaphore = 10,
  post_semaphore = 11,
};

inline constexpr u64 kDigestBlockBytes = 64U << 10;
// A host asks for at most so many blocks, or runs of digests, before it reads the answers.
inline constexpr u64 kBlocksAtOnce = 64;

// With kAbleToRecover, the sixth argument of a compare_exchange may point to so many registers, from SignalFrame::r8
// on. If it succeeds they replace those of the thread's checkpoint, so it is no side effect.
inline constexpr u64 kCompletedRegisters = 18;

}  // namespace omig::wire
