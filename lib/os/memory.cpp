// SPDX-License-Identifier: Apache-2.0
#include "lib/os/memory.h"

#include <algorithm>

#include "lib/os/cgroups.h"
#include "lib/os/proc.h"

namespace omig {
namespace {

u64 field_bytes(const std::string& text, const char* name, u64 unit) {
  return leading_integer<u64>(status_field(text, name)) * unit;
}

// Returns the share in a text such as "some avg10=1.23 ...".
double stalled_in(const std::optional<std::string>& text) {
  constexpr std::string_view kBefore = "some avg10=";
  const size_t at = text ? text->find(kBefore) : std::string::npos;
  if (at == std::string::npos) return 0;
  return leading_number(std::string_view(*text).substr(at + kBefore.size())).value_or(0) / 100;
}

// Linux has one such number before 5.9, and two since.
u64 refaults_in(const std::string& path, const std::string& prefix) {
  double sum = 0;
  for (const char* kind : {"workingset_refault", "workingset_refault_anon", "workingset_refault_file"})
    sum += number_in_stat(path, prefix + kind).value_or(0);
  return static_cast<u64>(sum);
}

}  // namespace

Memory memory_now(const std::string& root) {
  Memory memory;
  const std::string text = read_kernel_file(root + "/proc/meminfo").value_or("");
  memory.total_bytes = field_bytes(text, "MemTotal", 1024);
  memory.free_bytes = field_bytes(text, "MemAvailable", 1024);
  memory.real_free_bytes = field_bytes(text, "MemFree", 1024);
  const auto pressure = read_kernel_file(root + "/proc/pressure/memory");
  memory.has_psi = pressure && pressure->starts_with("some ");
  memory.stalled = stalled_in(pressure);
  if (!memory.has_psi) memory.refaults = refaults_in(root + "/proc/vmstat", "");
  const auto limit_by = [&](const std::string& folder, const char* limit_name, const char* use_name,
                            const char* cache_name, const char* refaults_prefix) {
    const auto limit = number_in_file(folder + limit_name);
    if (!limit || *limit <= 0 || *limit >= static_cast<double>(memory.total_bytes)) return;
    const auto use = number_in_file(folder + use_name);
    if (!use) return;
    const double cache = number_in_stat(folder + "/memory.stat", cache_name).value_or(0);
    memory.total_bytes = static_cast<u64>(*limit);
    memory.free_bytes =
        std::min(memory.free_bytes, static_cast<u64>(std::max(0.0, *limit - *use + std::min(cache, *use))));
    memory.real_free_bytes = std::min(memory.real_free_bytes, static_cast<u64>(std::max(0.0, *limit - *use)));
    memory.stalled = std::max(memory.stalled, stalled_in(read_kernel_file(folder + "/memory.pressure")));
    if (!memory.has_psi) memory.refaults = refaults_in(folder + "/memory.stat", refaults_prefix);
  };
  for (const std::string& folder : cgroup_folders(root, "memory"))
    limit_by(folder, "/memory.limit_in_bytes", "/memory.usage_in_bytes", "total_inactive_file", "total_");
  for (const std::string& folder : cgroup_folders(root, ""))
    limit_by(folder, "/memory.max", "/memory.current", "inactive_file", "");
  return memory;
}

}  // namespace omig
