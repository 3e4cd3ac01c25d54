// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/kernel_settings.h"

#include <fnmatch.h>

#include <utility>

namespace omig::host {
namespace {

constexpr size_t kMostPaths = 4'096;

struct Successors {
  std::mutex mutex;
  std::map<std::string, std::string> of;
};

Successors& successors() {
  static auto* const all = new Successors;  // Workers may still use it while the host exits.
  return *all;
}

}  // namespace

bool KernelSettings::covers(const std::string& path) {
  constexpr size_t kLongestPath = 512;
  constexpr std::array kPatterns{
      "fs/cgroup*/cpu.@(max|weight|shares|cfs_quota_us|cfs_period_us)",
      "fs/cgroup*/memory.@(max|high|swap.max|limit_in_bytes|soft_limit_in_bytes|use_hierarchy)",
      "fs/cgroup*/@(cgroup.controllers|cpuset.cpus|cpuset.cpus.effective|pids.max)",
      "devices/system/cpu/@(online|possible|present|kernel_max)",
      "devices/system/cpu/cpu+([0-9])/@(topology|cache/index[0-9])/+([a-z_])",
      "kernel/mm/transparent_hugepage/@(enabled|hpage_pmd_size)"};
  constexpr std::string_view kSys = "/sys/";
  if (!path.starts_with(kSys)) return path == "/proc/self/cgroup";
  const auto matches = [&](const char* pattern) { return fnmatch(pattern, &path[kSys.size()], FNM_EXTMATCH) == 0; };
  return path.size() <= kLongestPath && !path.contains("..") && std::ranges::any_of(kPatterns, matches);
}

std::vector<std::string> KernelSettings::with_successors(const std::string& path) {
  constexpr size_t kMostTogether = 8;
  auto& [mutex, of] = successors();
  const std::lock_guard lock(mutex);
  std::vector paths{path};
  for (auto next = of.find(path);
       next != of.end() && paths.size() < kMostTogether && std::ranges::count(paths, next->second) == 0;
       next = of.find(next->second))
    paths.push_back(next->second);
  return paths;
}

void KernelSettings::note_use(const std::string& path) {
  auto& [mutex, of] = successors();
  const std::scoped_lock lock(mutex_, mutex);
  if (of.size() >= kMostPaths) of.clear();
  if (path != last_used_) of[std::exchange(last_used_, path)] = path;
}

KernelSettings::Ptr KernelSettings::find(const std::string& path) const {
  const std::lock_guard lock(mutex_);
  const auto found = known_.find(path);
  return found != known_.end() ? found->second : nullptr;
}

void KernelSettings::keep(const std::string& path, Ptr setting) {
  const std::lock_guard lock(mutex_);
  if (known_.size() >= kMostPaths) known_.clear();
  known_[path] = std::move(setting);
}

}  // namespace omig::host
