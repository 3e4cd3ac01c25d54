// SPDX-License-Identifier: Apache-2.0
// Programs lock the memory that holds their secrets, so its bytes never leave home. But libraries also lock a pool that
// their program never uses, as libgcrypt does in ffmpeg. Such a pool stays behind as a remote mapping.
#pragma once

#include "homed/process/sharing.h"

namespace omig {

// An image has this as the path of such a mapping.
inline constexpr const char* kLockedPath = "[locked]";
inline constexpr u64 kMostLockedBytes = 256 << 10;

// `status` is the text of /proc/PID/status.
u64 locked_bytes(std::string_view status);
// Returns true if this private mapping has no file, and holds no more than an allocator's note of its size.
bool is_unused_pool(pid_t pid, const SharedMapping& mapping);

}  // namespace omig
