// SPDX-License-Identifier: Apache-2.0
// What this node is made of: CPUs (a cgroup's quota counts), memory, CPU features. `root` is put before each path
// (tests, with planted files).
#pragma once

#include <optional>
#include <set>
#include <string>
#include <vector>

#include "lib/base/types.h"
#include "lib/os/cgroups.h"
#include "lib/os/memory.h"

namespace omig {

// Affinity, cpusets and quotas of our cgroup and its ancestors, v1 or v2; fractional, at least 0.01.
double usable_cpus(const std::string& root = "");

// The cgroup, ours or an ancestor, whose CPU quota is the tightest; an empty path and no limit if there is none.
struct QuotaFolder {
  std::string path;
  double cpus;
};
QuotaFolder quota_folder(const std::string& root = "");

}  // namespace omig
