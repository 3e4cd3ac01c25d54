// SPDX-License-Identifier: Apache-2.0
// All guests of a host share its limit of descriptors.
#pragma once

#include <fcntl.h>
#include <sys/resource.h>
#include <unistd.h>

#include <algorithm>

#include "lib/base/types.h"
#include "lib/os/fd.h"

namespace omig::host {

// A link that finds no descriptor is closed, and its deputy takes that for the end of this node. So
// some are kept for the links that are on their way, and for taking guests home.
// The kernel gives out the lowest free number, so all below that one are in use.
inline bool has_descriptors_for(u64 more) {
  constexpr u64 kMostKept = 1'024;
  rlimit limit{};
  if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return true;
  const u64 kept = std::min<u64>(limit.rlim_cur / 4, kMostKept);
  const Fd lowest(fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, 0));
  return lowest && static_cast<u64>(lowest.get()) + more + kept <= limit.rlim_cur;
}

}  // namespace omig::host
