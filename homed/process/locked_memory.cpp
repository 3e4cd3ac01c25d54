// SPDX-License-Identifier: Apache-2.0
// Programs lock the memory that holds their secrets, so its bytes never leave home. But libraries also lock a pool that
// their program never uses, as libgcrypt does in ffmpeg. Such a pool stays behind as a remote mapping.
#include <algorithm>
#include <cstring>

#include "homed/process/movable.h"
#include "homed/process/proc.h"

namespace omig {

u64 locked_bytes(std::string_view status) { return leading_integer<u64>(status_field(status, "VmLck")) << 10; }

bool is_unused_pool(pid_t pid, const SharedMapping& mapping) {
  const u64 bytes = mapping.end - mapping.start;
  if (!mapping.path.empty() || bytes > kMostLockedBytes) return false;
  std::vector<u64> words(bytes / sizeof(u64));
  const bool is_unused = read_process_memory(pid, mapping.start, words.data(), bytes) && words.front() <= bytes &&
                         std::all_of(words.begin() + 1, words.end(), std::logical_not());
  explicit_bzero(words.data(), bytes);  // This copy could be swapped out.
  return is_unused;
}

}  // namespace omig
