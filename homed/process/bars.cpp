// SPDX-License-Identifier: Apache-2.0
#include "homed/process/bars.h"

#include <fcntl.h>
#include <linux/nsfs.h>
#include <sys/ioctl.h>
#include <sys/stat.h>

#include <algorithm>
#include <string>

#include "homed/process/permission.h"
#include "homed/process/proc.h"
#include "lib/link/peer.h"

namespace omig {

namespace {

constexpr i64 kDay_ms = 24 * 60 * Bars::kMinute_ms;

ino_t inode_of(int fd) {
  struct stat st {};
  return fstat(fd, &st) == 0 ? st.st_ino : 0;
}

// Who made the outermost user namespace between ours and that of `pid`; 0: it lives in ours, or root made it.
uid_t maker_of_namespace(const std::string& process) {
  static const ino_t own = inode_of(Fd(open("/proc/self/ns/user", O_RDONLY | O_CLOEXEC)).get());
  const std::string path = process + "/ns/user";
  struct stat theirs {};
  if (stat(path.c_str(), &theirs) != 0 || theirs.st_ino == own) return 0;
  Fd space(open(path.c_str(), O_RDONLY | O_CLOEXEC));
  while (space) {
    Fd parent(ioctl(space.get(), NS_GET_PARENT));
    if (!parent || inode_of(parent.get()) == own) break;
    space = std::move(parent);
  }
  uid_t maker = 0;
  return space && ioctl(space.get(), NS_GET_OWNER_UID, &maker) == 0 ? maker : 0;
}

}  // namespace

uid_t answerable_user(pid_t pid) {
  const std::string process = "/proc/" + std::to_string(pid);
  const auto owner = owner_in(read_status(pid));
  if (!owner) return kNoUser;
  const uid_t maker = maker_of_namespace(process);
  return maker != 0 ? maker : owner->uid;
}

uid_t answerable_user(pid_t pid, uid_t uid) {
  const uid_t user = answerable_user(pid);
  // Root's omigfs asks as the user whom it serves.
  return user == kNoUser || user == 0 ? uid : user;
}

bool Bars::allow(pid_t pid, uid_t user, i64 now_ms) const {
  if (const auto it = processes_.find(pid); it != processes_.end() && now_ms < it->second.until_ms) {
    const auto stat = read_stat(pid);
    if (stat && stat->start_ticks == it->second.start_ticks) return false;
  }
  const auto it = users_.find(user);
  return it == users_.end() || now_ms >= it->second.barred_until_ms;
}

i64 Bars::add(pid_t pid, uid_t user, i64 now_ms) {
  std::erase_if(processes_, [](const auto& item) {
    const auto stat = read_stat(item.first);
    return !stat || stat->start_ticks != item.second.start_ticks;
  });
  std::erase_if(users_, [&](const auto& item) { return now_ms - item.second.last_ms > 2 * kDay_ms; });
  // It may have ended meanwhile, and its number be another's. That it was his counts all the same.
  const auto stat = read_stat(pid);
  if (stat && answerable_user(pid) == user) {
    Held& held = processes_[pid];
    held.start_ticks = stat->start_ticks;
    held.until_ms = now_ms + held.next_ms;
    held.next_ms = std::min(2 * held.next_ms, kDay_ms);
  }
  User& u = users_[user];
  if (now_ms - u.last_ms > u.next_bar_ms) u.next_bar_ms = kMinute_ms;
  u.last_ms = now_ms;
  std::erase_if(u.hangs, [&](i64 hang_ms) { return now_ms - hang_ms >= kMinute_ms; });
  u.hangs.push_back(now_ms);
  if (u.hangs.size() < kMost) return 0;
  // Each time for twice as long: an onlooker that was killed may have to wait for as long as the file system is silent,
  // and they must not pile up.
  const i64 bar_ms = u.next_bar_ms;
  u.next_bar_ms = std::min(2 * bar_ms, kDay_ms);
  u.barred_until_ms = now_ms + bar_ms;
  u.hangs.clear();
  return bar_ms;
}

}  // namespace omig
