// SPDX-License-Identifier: Apache-2.0
// Calls that have already returned in the guest. They travel in batches on the signal link, whose thread executes them
// in order. This header is freestanding, as link.h is.
#pragma once

#include "lib/base/fnv.h"
#include "lib/wire/link.h"

namespace omig::wire {

// A batch's sequence number has this bit, which tells its reply from those to other orders.
inline constexpr u64 kBatchSeq = 1ULL << 63;
inline constexpr u32 kMostBatchBytes = kMaxRecord - sizeof(Frame);
inline constexpr u64 kMostPostedBytes = 4 << 20;

// Its bytes follow it, and stand for the call's buffer. A write that does not fit into a batch comes in pieces: the
// fifth argument says where each belongs, and the sixth how long the whole is.
struct PostedCall {
  u32 nr = 0;
  u64 args[6] = {};
  u32 bytes = 0;
};

// SIGHUP, SIGINT, SIGQUIT and SIGTERM end whole jobs. Whoever sends one may see the job's first process end and
// truncate a file at once, while earlier writes of the others are still on their way.
inline constexpr u64 kJobEndingSignals = 1 << 0 | 1 << 1 | 1 << 2 | 1 << 14;

// This is the third argument of a posted `write`.
struct FatalSignals {
  u32 signals = 0;     // These of kJobEndingSignals would have killed the guest a moment ago.
  u32 last_heard = 0;  // It had then lived through the relay's signal with this number.
};

// This is the second argument of a posted `write`.
enum class WriteMode : u8 {
  plain,
  sequential,  // It begins where another has just ended, so only a truncation puts it behind the file's end.
};

// A file's *generation* tells it from an earlier one with the same inode number, and is 0 if nothing does. It is made
// from its time of birth, or else from its handle.
constexpr u64 generation_of_birth(i64 seconds, u32 nanoseconds) {
  return static_cast<u64>(seconds) * 1'000'000'000 + nanoseconds;
}

constexpr u64 packed_device(u32 major_number, u32 minor_number) { return u64{major_number} << 32 | minor_number; }

// This is what name_to_handle_at fills in.
struct FileHandle {
  u32 bytes = sizeof data;
  i32 type = 0;
  char data[128] = {};

  constexpr u64 generation() const { return fnv_hash(data, sizeof data); }
};

// The reply to a batch has one for each call that has failed.
struct PostFailure {
  u32 index = 0;
  u32 error = 0;
};

}  // namespace omig::wire
