// SPDX-License-Identifier: Apache-2.0
#include "lib/os/open_descriptors.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <array>

#include "lib/os/file.h"
#include "lib/os/mounts.h"
#include "lib/os/proc.h"

namespace omig {

OpenDescriptors::OpenDescriptors(pid_t pid) : directory_(proc_file(pid, "")) {
  for (const i32 fd : list_numbers(directory_ + "fd")) {
    std::array<char, 64> target{};
    const ssize_t length = readlink((directory_ + "fd/" + std::to_string(fd)).c_str(), target.data(), target.size());
    all_.push_back({fd, std::string(target.data(), static_cast<size_t>(std::max<ssize_t>(length, 0)))});
  }
}

// Away these files would describe its deputy's pages. A host serves only /proc/self/mem.
Expected<> OpenDescriptors::check_movable() const {
  for (const auto& [fd, target] : all_)
    for (const std::string_view own : {"/pagemap", "/clear_refs"})
      if (target.starts_with(directory_) && target.ends_with(own))
        return failure("it has its own memory open (/proc/self" + std::string(own) + ")");
  return {};
}

u64 OpenDescriptors::info(const Descriptor& descriptor, std::string_view name, int base) const {
  const std::string text = read_file(directory_ + "fdinfo/" + std::to_string(descriptor.fd), 4096);
  return leading_integer<u64>(status_field(text, name), base);
}

u64 OpenDescriptors::signalfd_mask() const {
  u64 mask = 0;
  for (const Descriptor& descriptor : all_)
    if (descriptor.target == "anon_inode:[signalfd]") mask |= info(descriptor, "sigmask", 16);
  return mask;
}

bool OpenDescriptors::has_direct_io() const {
  return std::ranges::any_of(all_, [&](const Descriptor& each) { return (info(each, "flags", 8) & O_DIRECT) != 0; });
}

// These file systems bypass the page cache without O_DIRECT if their server or an option says so.
bool OpenDescriptors::may_read_directly(std::map<u64, bool>* mounts) const {
  constexpr std::array<std::string_view, 6> kDirect{"fuse", "virtiofs", "9p", "cifs", "smb3", "lustre"};
  return std::ranges::any_of(all_, [&](const Descriptor& each) {
    if (!each.target.starts_with('/')) return false;
    const std::string text = read_file(directory_ + "fdinfo/" + std::to_string(each.fd), 4096);
    const u64 flags = leading_integer<u64>(status_field(text, "flags"), 8);
    if ((flags & O_ACCMODE) == O_WRONLY || (flags & (O_PATH | O_DIRECTORY)) != 0) return false;
    const u64 id = leading_integer<u64>(status_field(text, "mnt_id"));
    if (mounts->try_emplace(id, false).second)
      for (const Mount& mount : parse_mountinfo(read_file(directory_ + "mountinfo")))
        (*mounts)[mount.id] = std::ranges::any_of(kDirect, [&](auto type) { return mount.type.starts_with(type); });
    return (flags & O_DIRECT) != 0 || mounts->at(id);
  });
}

std::vector<i32> OpenDescriptors::of_own_proc_files(bool (*is_wanted)(std::string_view)) const {
  std::vector<i32> fds;
  for (const auto& [fd, target] : all_)
    if (target.starts_with(directory_) && is_wanted(target)) fds.push_back(fd);
  return fds;
}

}  // namespace omig
