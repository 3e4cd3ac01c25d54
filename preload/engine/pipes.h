// SPDX-License-Identifier: Apache-2.0
// What lets a guest use a pipe without a round trip for each call (docs/internals/cache.md). Nothing here waits.
#pragma once

#include "lib/base/types.h"

namespace omig::engine {

// Returns how many bytes the pipe surely takes.
u64 room_in_pipe(u64 fd);
long write_to_pipe(u64 fd, const u8* bytes, u64 count);

// Copies the pipe's first bytes, and leaves them there. Returns their number, or a negative errno.
long peek_pipe(u64 fd, u64 buffer, u64 room);
long discard_from_pipe(u64 fd, u64 count);
void close_scratch_pipe();

}  // namespace omig::engine
