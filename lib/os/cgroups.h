// SPDX-License-Identifier: Apache-2.0
// Finds a process' cgroups, and reads the numbers in their files. Tests put a `root` before each path.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace omig {

// Returns the folders of a cgroup and its ancestors, from the innermost to the last that our mount shows. `controller`
// names a hierarchy of v1, and is empty for v2.
std::vector<std::string> cgroup_folders(const std::string& root, const std::string& controller,
                                        const std::string& process = "self");

// These return the number that a text or a file begins with.
std::optional<double> leading_number(std::string_view text);
std::optional<double> number_in_file(const std::string& path);
// Returns the number in a line such as "usage_usec 17".
std::optional<double> number_in_stat(const std::string& path, const std::string& name);

}  // namespace omig
