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

}  // namespace omig
