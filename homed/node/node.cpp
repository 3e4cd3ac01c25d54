// SPDX-License-Identifier: Apache-2.0
#include "homed/node/node.h"

#include <sched.h>

#include <algorithm>
#include <cmath>
#include <optional>
#include <sstream>
#include <vector>

#include "lib/os/proc.h"

namespace omig {

namespace {

// How many CPUs a list like "0-3,8" names; nothing: none.
std::optional<double> count_list(const std::optional<std::string>& list) {
  std::istringstream parts(list.value_or(""));
  double count = 0;
  for (std::string part; std::getline(parts, part, ',');) {
    const auto first = leading_number(part);
    const size_t dash = part.find('-');
    const auto last = dash == std::string::npos ? first : leading_number(std::string_view(part).substr(dash + 1));
    if (!first || !last || *last < *first) return std::nullopt;
    count += *last - *first + 1;
  }
  return count > 0 ? std::optional(count) : std::nullopt;
}

double cpuset_cpus(const std::string& root) {
  double cpus = INFINITY;
  for (const std::string& folder : cgroup_folders(root, "cpuset"))
    for (const char* name : {"/cpuset.effective_cpus", "/cpuset.cpus"})
      cpus = std::min(cpus, count_list(read_kernel_file(folder + name)).value_or(INFINITY));
  for (const std::string& folder : cgroup_folders(root, ""))
    cpus = std::min(cpus, count_list(read_kernel_file(folder + "/cpuset.cpus.effective")).value_or(INFINITY));
  return cpus;
}

}  // namespace

QuotaFolder quota_folder(const std::string& root) {
  QuotaFolder tightest{"", INFINITY};
  const auto limit_by = [&](const std::string& folder, std::optional<double> quota, std::optional<double> period) {
    if (quota && period && *quota > 0 && *period > 0 && *quota / *period < tightest.cpus)
      tightest = {folder, *quota / *period};
  };
  for (const std::string& folder : cgroup_folders(root, "cpu"))
    if (const auto quota = number_in_file(folder + "/cpu.cfs_quota_us"); quota > 0)
      limit_by(folder, quota, number_in_file(folder + "/cpu.cfs_period_us"));
  for (const std::string& folder : cgroup_folders(root, "")) {
    const std::string text = read_kernel_file(folder + "/cpu.max").value_or("max");  // "QUOTA PERIOD" or "max PERIOD"
    const size_t space = text.find(' ');
    limit_by(folder, leading_number(text),
             space == std::string::npos ? std::nullopt : leading_number(std::string_view(text).substr(space + 1)));
  }
  return tightest;
}

double usable_cpus(const std::string& root) {
  cpu_set_t set;
  CPU_ZERO(&set);
  double cpus = sched_getaffinity(0, sizeof(set), &set) == 0 ? CPU_COUNT(&set) : 1;
  if (!root.empty()) cpus = INFINITY;  // planted files do not describe our own affinity
  cpus = std::min({cpus, cpuset_cpus(root), quota_folder(root).cpus});
  return std::isinf(cpus) ? 1 : std::max(cpus, 0.01);
}

}  // namespace omig
