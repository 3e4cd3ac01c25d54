// SPDX-License-Identifier: Apache-2.0
// All guests of a host share its limit of descriptors.
#pragma once

#include <fcntl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <vector>

#include "lib/base/types.h"
#include "lib/os/fd.h"

namespace omig::host {

// A link that finds no descriptor is closed, and its deputy takes that for the end of this node. So
// some are kept for the links that are on their way, and for taking guests home.
// Linux counts the open ones since 6.2. Before that, only those below the lowest free number are known.
inline bool has_descriptors_for(u64 more) {
  constexpr u64 kMostKept = 1'024;
  rlimit limit{};
  if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return true;
  const u64 kept = std::min<u64>(limit.rlim_cur / 4, kMostKept);
  const Fd lowest(fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, 0));
  struct stat open{};
  stat("/proc/self/fd", &open);
  return lowest && std::max<u64>(lowest.get(), open.st_size) + more + kept <= limit.rlim_cur;
}

// Returns true if so many can be opened now, also of those that are kept.
inline bool can_open(size_t count) {
  std::vector<Fd> held(count);
  return std::ranges::all_of(held, [](Fd& each) { return bool(each = Fd(fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, 0))); });
}

}  // namespace omig::host
