// SPDX-License-Identifier: Apache-2.0
// Reads another process' resource limits.
#pragma once

#include <sys/resource.h>

#include "lib/os/proc.h"

namespace omig {

// Root in a container often lacks CAP_SYS_RESOURCE, which prlimit takes for another user's process. Anybody may read
// the table in /proc, which has a heading, a line for each resource, and fixed columns. An unknown limit is infinite.
inline rlimit read_limit(pid_t pid, __rlimit_resource resource) {
  constexpr size_t kSoftAt = 26, kHardAt = 47;
  if (rlimit limit{}; prlimit(pid, resource, nullptr, &limit) == 0) return limit;
  const std::string table = read_file(proc_file(pid, "limits"));
  const std::vector<std::string_view> lines = split_at(table, '\n');
  const size_t row = static_cast<size_t>(resource) + 1;
  const auto column = [&](size_t at) {
    const bool is_number = row < lines.size() && at < lines[row].size() && lines[row][at] != 'u';
    return is_number ? leading_integer<rlim_t>(lines[row].substr(at)) : RLIM_INFINITY;
  };
  return {column(kSoftAt), column(kHardAt)};
}

}  // namespace omig
