// SPDX-License-Identifier: Apache-2.0
// Parsers for what /proc says about mounts and cgroups.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "lib/base/types.h"

namespace omig {

struct Mount {
  std::string point;
  std::string type;
  std::string options;  // These are the file system's own, separated by commas.
  u64 device = 0;       // Only mountinfo has these two.
  u64 id = 0;

  bool has_option(std::string_view option) const;
};

std::vector<Mount> parse_mounts(std::string_view text);     // /proc/PID/mounts
std::vector<Mount> parse_mountinfo(std::string_view text);  // /proc/PID/mountinfo

// Returns the devices at these mount points, which are separated by colons, and leaves out other paths. Unlike stat,
// it does not hang with a file server.
std::vector<u64> devices_mounted_at(std::string_view points);

// Returns the path in /proc/PID/cgroup for a v1 controller, or that in the v2 hierarchy if `controller` is empty.
std::optional<std::string> cgroup_path(std::string_view text, std::string_view controller);

}  // namespace omig
