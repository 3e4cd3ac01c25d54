// SPDX-License-Identifier: Apache-2.0
// What lets a guest fill a pipe without a round trip for each call (docs/internals/cache.md). Nothing here waits.
#pragma once

#include "lib/base/types.h"

namespace omig::engine {

// Returns how many bytes the pipe surely takes.
u64 room_in_pipe(u64 fd);
long write_to_pipe(u64 fd, const u8* bytes, u64 count);

}  // namespace omig::engine
