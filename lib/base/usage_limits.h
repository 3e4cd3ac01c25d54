// SPDX-License-Identifier: Apache-2.0
// The resource limits that the kernel enforces where a program runs. Another process can change them at its home.
#pragma once

#include <sys/resource.h>
#include <sys/types.h>

#include <array>

#include "lib/base/types.h"

namespace omig {

struct UsageLimit {
  u32 resource = 0;
  u64 soft = RLIM_INFINITY, hard = RLIM_INFINITY;

  bool operator==(const UsageLimit&) const = default;
};

using UsageLimits = std::array<UsageLimit, 3>;

inline constexpr UsageLimits kNoUsageLimits{{{RLIMIT_CPU}, {RLIMIT_DATA}, {RLIMIT_AS}}};

// Returns `known` for those that cannot be read.
inline UsageLimits usage_limits_of(pid_t pid, UsageLimits known) {
  for (UsageLimit& each : known)
    if (rlimit now{}; prlimit(pid, static_cast<__rlimit_resource>(each.resource), nullptr, &now) == 0)
      each = {each.resource, now.rlim_cur, now.rlim_max};
  return known;
}

}  // namespace omig
