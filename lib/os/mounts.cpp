// SPDX-License-Identifier: Apache-2.0
#include "lib/os/mounts.h"

#include <sys/sysmacros.h>

#include <algorithm>

#include "lib/os/file.h"
#include "lib/os/proc.h"

namespace omig {
namespace {

bool list_contains(std::string_view list, std::string_view name) {
  const std::vector<std::string_view> names = split_at(list, ',');
  return std::ranges::contains(names, name);
}

// The kernel writes blanks, tabs, newlines and backslashes in a path as three octal digits.
std::string unescaped_path(std::string_view text) {
  constexpr size_t kDigits = 3;
  std::string path;
  for (size_t i = 0; i < text.size(); ++i) {
    const bool is_escape = text[i] == '\\' && i + kDigits < text.size();
    path += is_escape ? static_cast<char>(leading_integer<int>(text.substr(i + 1, kDigits), 8)) : text[i];
    if (is_escape) i += kDigits;
  }
  return path;
}

}  // namespace

bool Mount::has_option(std::string_view option) const { return list_contains(options, option); }

// A line is "source mount-point type options 0 0".
std::vector<Mount> parse_mounts(std::string_view text) {
  std::vector<Mount> mounts;
  for (const std::string_view line : split_at(text, '\n'))
    if (const auto fields = split_at(line, ' '); fields.size() >= 4)
      mounts.push_back({unescaped_path(fields[1]), std::string(fields[2]), std::string(fields[3])});
  return mounts;
}

// A line is "number parent major:minor root mount-point options [tags] - type source options".
std::vector<Mount> parse_mountinfo(std::string_view text) {
  constexpr size_t kFirstTag = 6;
  std::vector<Mount> mounts;
  for (const std::string_view line : split_at(text, '\n')) {
    const std::vector<std::string_view> fields = split_at(line, ' ');
    if (fields.size() < kFirstTag) continue;
    const auto dash = std::find(fields.begin() + kFirstTag, fields.end(), "-");
    if (fields.end() - dash < 4) continue;
    const std::string_view minor_number = fields[2].substr(fields[2].find(':') + 1);
    mounts.push_back({unescaped_path(fields[4]), std::string(dash[1]), std::string(dash[3]),
                      makedev(leading_integer<unsigned>(fields[2]), leading_integer<unsigned>(minor_number)),
                      leading_integer<u64>(fields[0])});
  }
  return mounts;
}

// Of several mounts at one point the last is on top.
std::vector<u64> devices_mounted_at(std::string_view points) {
  if (points.empty()) return {};
  const std::vector<Mount> mounts = parse_mountinfo(read_file("/proc/self/mountinfo"));
  std::vector<u64> devices;
  for (std::string_view point : split_at(points, ':')) {
    while (point.size() > 1 && point.ends_with('/')) point.remove_suffix(1);
    const auto found = std::ranges::find(mounts.rbegin(), mounts.rend(), point, &Mount::point);
    if (found != mounts.rend()) devices.push_back(found->device);
  }
  return devices;
}

// A line is "number:controllers:path".
std::optional<std::string> cgroup_path(std::string_view text, std::string_view controller) {
  for (const std::string_view line : split_at(text, '\n')) {
    const size_t first = line.find(':');
    const size_t second = line.find(':', first + 1);
    if (second == std::string_view::npos) continue;
    const std::string_view names = line.substr(first + 1, second - first - 1);
    if (controller.empty() ? names.empty() : list_contains(names, controller))
      return std::string(line.substr(second + 1));
  }
  return std::nullopt;
}

}  // namespace omig
