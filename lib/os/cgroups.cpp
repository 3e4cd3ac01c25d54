// SPDX-License-Identifier: Apache-2.0
#include "lib/os/cgroups.h"

#include <charconv>
#include <chrono>
#include <map>

#include "lib/os/mounts.h"
#include "lib/os/proc.h"

namespace omig {
namespace {

// Returns an empty path if it is not mounted.
std::string find_cgroup_mount(const std::string& root, const std::string& controller) {
  for (const Mount& mount : parse_mounts(read_file(root + "/proc/self/mounts")))
    if (controller.empty() ? mount.type == "cgroup2" : mount.type == "cgroup" && mount.has_option(controller))
      return mount.point;
  return "";
}

// A service asks twenty times a second, the list of mounts is long, and these change seldom.
std::string cgroup_mount(const std::string& root, const std::string& controller) {
  using std::chrono::steady_clock;
  constexpr std::chrono::seconds kKnownFor{60};
  if (!root.empty()) return find_cgroup_mount(root, controller);
  struct Known {
    std::string path;
    steady_clock::time_point until;
  };
  thread_local std::map<std::string, Known> all;
  Known& known = all[controller];
  if (const auto now = steady_clock::now(); now >= known.until)
    known = {find_cgroup_mount(root, controller), now + kKnownFor};
  return known.path;
}

// Each look at memory and CPUs asks for this process' own several times, and it is seldom moved.
std::string cgroups_of(const std::string& root, const std::string& process) {
  using std::chrono::steady_clock;
  constexpr std::chrono::milliseconds kKnownFor{900};
  if (!root.empty() || process != "self") return read_file(root + "/proc/" + process + "/cgroup");
  thread_local std::string own;
  thread_local steady_clock::time_point until;
  if (const auto now = steady_clock::now(); now >= until) {
    own = read_kernel_file("/proc/self/cgroup").value_or("");
    until = now + kKnownFor;
  }
  return own;
}

}  // namespace

std::optional<double> leading_number(std::string_view text) {
  double value = 0;
  const auto [next, code] = std::from_chars(text.data(), text.data() + text.size(), value);
  if (code != std::errc{}) return std::nullopt;
  return value;
}

std::vector<std::string> cgroup_folders(const std::string& root, const std::string& controller,
                                        const std::string& process) {
  std::vector<std::string> folders;
  const std::string mount = cgroup_mount(root, controller);
  if (mount.empty()) return folders;
  const auto own = cgroup_path(cgroups_of(root, process), controller);
  if (!own) return folders;
  for (std::string path = *own;; path = path.substr(0, path.rfind('/'))) {
    folders.push_back(root + mount + (path == "/" ? "" : path));
    if (path.empty() || path == "/") return folders;
  }
}

std::optional<double> number_in_file(const std::string& path) {
  const auto text = read_kernel_file(path);
  return text ? leading_number(*text) : std::nullopt;
}

std::optional<double> number_in_stat(const std::string& path, const std::string& name) {
  const std::string text = "\n" + read_text_file(path).value_or("");
  const size_t at = text.find("\n" + name + " ");
  return at == std::string::npos ? std::nullopt : leading_number(std::string_view(text).substr(at + name.size() + 2));
}

}  // namespace omig
