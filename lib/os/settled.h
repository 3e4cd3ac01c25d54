// SPDX-License-Identifier: Apache-2.0
// When a file's ctime can be trusted to show the next change of its bytes.
#pragma once

#include <sys/stat.h>

namespace omig {

// A store through a mapping changes the ctime only if its page is clean, and the kernel cleans pages within 35 seconds.
inline constexpr time_t kSettledAfterS = 60;

inline bool has_just_changed(const struct stat& status, time_t now_s) {
  return now_s - status.st_ctime < kSettledAfterS;
}

// Tools that build disk images give files fixed times, in whole seconds. Another image may get the same device number,
// so the status of such a file identifies its bytes only while the mounts stay as they are.
inline bool may_be_from_image(const struct stat& status) { return status.st_ctim.tv_nsec == 0; }

}  // namespace omig
