// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/view.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <linux/capability.h>

#include <filesystem>

#include "homed/host/fileserver/home_descriptors.h"
#include "homed/host/fileserver/inspection.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

// AppArmor and SELinux have many labels that confine nothing. A profile in complain mode still enforces `deny`.
std::string confining_label(const std::string& directory) {
  const std::string label = read_file(directory + "attr/current");
  for (const char* const mark : {" (unconfined)", ":unconfined_t:", ":unconfined_service_t:"})
    if (label.contains(mark)) return "";
  return label == "unconfined\n" ? "" : label;
}

// The texts of two threads are equal if their views are. `directory` is a thread's in /proc, with a slash at its end.
std::string view_text(const std::string& directory, const std::string& status) {
  constexpr u64 kOverPermissions = CAP_TO_MASK(CAP_DAC_OVERRIDE) | CAP_TO_MASK(CAP_DAC_READ_SEARCH);
  return fmt::format("{}|{}|{}|{}|{}|{}|{}|{}|{}", status_field(status, "Uid"), status_field(status, "Gid"),
                     status_field(status, "Groups"), status_field(status, "Seccomp_filters"),
                     leading_integer<u64>(status_field(status, "CapEff"), 16) & kOverPermissions,
                     link_target(directory + "ns/mnt"), link_target(directory + "ns/user"),
                     link_target(directory + "root"), link_target(directory + "ns/pid"));
}

const char* why_view_differs(const std::string& directory, const std::string& cwd, Membership* membership) {
  static const std::string own = view_text("/proc/thread-self/", read_file("/proc/thread-self/status"));
  static const std::string own_label = confining_label("/proc/thread-self/");
  const std::string status = read_file(directory + "status");
  if (status_field(status, "NoNewPrivs") != "0") membership->is_confined = 1;
  if (view_text(directory, status) != own) return "it has credentials, namespaces or a root of its own";
  if (confining_label(directory) != own_label) return "its AppArmor or SELinux label differs from homed's";
  return link_target(directory + "cwd") != cwd ? "its threads have different working directories" : nullptr;
}

}  // namespace

NameMessage describe_process(const NameRequest& request, Membership membership) {
  constexpr size_t kMostThreads = 1'024;  // Other hosts wait while these are read.
  const auto refusal = [](const char* reason) { return NameMessage{{NameItem::Kind::refused, "", reason}}; };
  const pid_t pid = request.pid;
  const std::vector<pid_t> tids = list_tids(pid);
  if (tids.empty() || tids.size() > kMostThreads) return refusal("it has more than 1024 threads");
  std::string cwd = link_target(proc_file(pid, "cwd"));
  for (const pid_t tid : tids)  // A thread that is just ending has no working directory.
    if (const char* const reason = why_view_differs(task_file(pid, tid, ""), cwd, &membership))
      if (tid == pid || !link_target(task_file(pid, tid, "cwd")).empty()) return refusal(reason);
  if (membership.is_confined != 0 && request.heeds_confinement == 0)
    return refusal("it may be confined (no_new_privs)");
  // The file system is not asked for more than the kernel remembers, because its server may not answer.
  struct statx place{};
  if (statx(AT_FDCWD, proc_file(pid, "cwd").c_str(), AT_STATX_DONT_SYNC, STATX_INO, &place) != 0 ||
      !cwd.starts_with('/'))
    cwd.clear();
  std::tie(membership.uid, membership.euid, membership.gid, membership.egid) =
      std::tuple(getuid(), geteuid(), getgid(), getegid());
  membership.cwd_device = device_of(place);
  membership.cwd_inode = place.stx_ino;
  NameMessage description(1);
  if (!describe_descriptors(request, &membership, &description)) return refusal(kWatchesFiles);
  description.front() = NameItem::of(NameItem::Kind::joined, cwd, membership);
  return description;
}

bool is_on_other_mount(pid_t pid, const NameItem& found) {
  const auto attributes = found.kind == NameItem::Kind::present ? found.as<NameAttributes>() : std::nullopt;
  struct statx place{};
  return attributes && statx(AT_FDCWD, proc_file(pid, "cwd").c_str(), AT_STATX_DONT_SYNC, STATX_MNT_ID, &place) == 0 &&
         place.stx_mnt_id != attributes->status.stx_mnt_id;
}

std::vector<std::string> paths_in_arguments(const std::string& cwd, std::string_view command_line, size_t most) {
  std::vector<std::string> paths;
  for (const std::string_view word : split_at(command_line, '\0'))
    if (paths.size() < most && word.data() != command_line.data() && !word.starts_with('-') && word.size() < NAME_MAX)
      paths.push_back((std::filesystem::path(cwd) / word).lexically_normal());
  return paths;
}

std::vector<std::string> likely_inputs(const NameMessage& description, std::string_view command_line) {
  std::vector<std::string> paths;
  for (const NameItem& item : description)
    if (const auto open = item.kind == NameItem::Kind::descriptor ? item.as<HomeDescriptor>() : std::nullopt)
      if (S_ISREG(open->mode) && (open->flags & O_ACCMODE) == O_RDONLY) paths.push_back(item.path);
  std::ranges::move(paths_in_arguments(description.front().path, command_line, kMostLikelyInputs),
                    std::back_inserter(paths));
  std::erase_if(paths, [](const std::string& path) { return path.size() >= PATH_MAX; });
  paths.resize(std::min(paths.size(), kMostLikelyInputs));
  return paths;
}

}  // namespace omig::host
