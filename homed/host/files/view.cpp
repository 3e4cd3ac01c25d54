// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/view.h"

#include <fmt/format.h>
#include <linux/capability.h>
#include <sys/resource.h>

#include <climits>

#include "lib/os/proc.h"

namespace omig::host {
namespace {

std::string link_target(const std::string& link) {
  char target[PATH_MAX];
  const ssize_t length = readlink(link.c_str(), target, sizeof target);
  return length > 0 && length < PATH_MAX ? std::string(target, static_cast<size_t>(length)) : "";
}

// The texts of two threads are equal if their views are. `directory` is a thread's in /proc, with a slash at its end.
std::string view_text(const std::string& directory, const std::string& status) {
  constexpr u64 kOverPermissions = CAP_TO_MASK(CAP_DAC_OVERRIDE) | CAP_TO_MASK(CAP_DAC_READ_SEARCH);
  return fmt::format("{}|{}|{}|{}|{}|{}|{}|{}|{}", status_field(status, "Uid"), status_field(status, "Gid"),
                     status_field(status, "Groups"), status_field(status, "Seccomp_filters"),
                     leading_integer<u64>(status_field(status, "CapEff"), 16) & kOverPermissions,
                     link_target(directory + "ns/mnt"), link_target(directory + "ns/user"),
                     link_target(directory + "root"), read_file(directory + "attr/current"));
}

i32 spare_descriptors(pid_t pid, const std::string& directory) {
  constexpr rlim_t kPlenty = 1 << 20;
  rlimit limit{};
  if (prlimit(pid, RLIMIT_NOFILE, nullptr, &limit) != 0) return 0;
  return static_cast<i32>(std::min(limit.rlim_cur, kPlenty)) - static_cast<i32>(list_numbers(directory + "fd").size());
}

}  // namespace

std::optional<NameItem> membership_of(pid_t pid) {
  constexpr size_t kMostThreads = 256;  // Other hosts wait while these are read.
  static const std::string own = view_text("/proc/thread-self/", read_file("/proc/thread-self/status"));
  const std::vector<pid_t> tids = list_tids(pid);
  if (tids.empty() || tids.size() > kMostThreads) return std::nullopt;
  const std::string first = task_file(pid, tids.front(), "");
  std::string cwd = link_target(first + "cwd");
  for (const pid_t tid : tids) {
    const std::string directory = task_file(pid, tid, "");
    const std::string status = read_file(directory + "status");
    // Landlock's rules cannot be seen from outside, but a process must have given up new privileges to get any.
    if (status_field(status, "NoNewPrivs") != "0" || view_text(directory, status) != own) return std::nullopt;
    if (tid != tids.front() && link_target(directory + "cwd") != cwd) return std::nullopt;
  }
  // The file system is not asked for more than the kernel remembers, because its server may not answer.
  struct statx place {};
  if (statx(AT_FDCWD, (first + "cwd").c_str(), AT_STATX_DONT_SYNC, STATX_INO, &place) != 0 || !cwd.starts_with('/'))
    cwd.clear();
  const Membership membership{pid, spare_descriptors(pid, first), device_of(place), place.stx_ino};
  return NameItem::of(NameItem::Kind::joined, cwd, membership);
}

}  // namespace omig::host
