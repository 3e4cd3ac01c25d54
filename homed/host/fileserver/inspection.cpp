// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/inspection.h"

#include <linux/fs.h>
#include <sys/ioctl.h>

#include <climits>

#include "homed/process/named_files.h"

namespace omig::host {
namespace {

bool read_status(int start, const std::string& path, struct statx* status) {
  constexpr int kFlags = AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT | AT_EMPTY_PATH;
  return statx(start, path.c_str(), kFlags, STATX_BASIC_STATS | STATX_BTIME, status) == 0;
}

bool is_old(const struct statx& status) { return !has_just_changed(stat_of(status), time(nullptr)); }

// Packages replace their files, and all programs open them all the time.
bool is_system_file(const std::string& path, const struct statx& status) {
  return (status.stx_mode & (S_IWGRP | S_IWOTH)) == 0 && is_old(status) &&
         (is_installed_file(path + "/") || (status.stx_uid == 0 && geteuid() != 0));
}

// Devices, pipes and sockets are not cached, and neither are names that can change without an event.
bool can_be_cached(const std::string& path, const struct statx& status) {
  if ((status.stx_attributes & STATX_ATTR_ENCRYPTED) != 0) return false;
  if (!S_ISDIR(status.stx_mode)) return S_ISREG(status.stx_mode) || S_ISLNK(status.stx_mode);
  int flags = 0;
  return ioctl(open_quietly(path, O_DIRECTORY).get(), FS_IOC_GETFLAGS, &flags) != 0 || (flags & FS_CASEFOLD_FL) == 0;
}

i32 access_error(const std::string& path, int mode) { return access(path.c_str(), mode) == 0 ? 0 : errno; }

}  // namespace

FileSystem file_system_named(std::string_view type) {
  for (const char* const name : {"ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs"})
    if (type == name) return FileSystem::disk;
  for (const char* const name : {"tmpfs", "ramfs", "squashfs", "erofs"})
    if (type == name) return FileSystem::memory;
  return type == "overlay" ? FileSystem::overlay : FileSystem::opaque;
}

Fd open_quietly(const std::string& path, int flags) {
  flags |= O_RDONLY | O_NONBLOCK | O_NOFOLLOW | O_NOCTTY | O_CLOEXEC;
  Fd file(open(path.c_str(), flags | O_NOATIME));
  return file ? std::move(file) : Fd(open(path.c_str(), flags));
}

std::string link_target(const std::string& link) {
  char target[PATH_MAX];
  const ssize_t length = readlink(link.c_str(), target, sizeof target);
  return length > 0 && length < PATH_MAX ? std::string(target, static_cast<size_t>(length)) : "";
}

// The lease is dropped at once, because it would delay writers. One that comes just then raises an ignored signal.
int probe_for_writers(int fd) {
  if (fcntl(fd, F_SETSIG, SIGWINCH) != 0 || fcntl(fd, F_SETLEASE, F_RDLCK) != 0) return errno;
  fcntl(fd, F_SETLEASE, F_UNLCK);
  return 0;
}

bool is_unchanged(int start, const std::string& path, const NameAttributes& before) {
  const auto version = [](const struct statx& s) {
    return std::tuple(s.stx_ino, s.stx_size, s.stx_attributes, s.stx_ctime.tv_sec, s.stx_ctime.tv_nsec);
  };
  struct statx now {};
  return read_status(start, path, &now) && version(now) == version(before.status);
}

// Mappings and asynchronous I/O change a file without an event, so it is stable only while nobody can write to it.
// Where no lease can tell, as for a mapping below an overlay, its age and its ctime must do.
Inspection inspect(int inotify, const std::string& path, FileSystem system, bool may_poll) {
  constexpr u32 kEvents = kEventsOfEntries | IN_ATTRIB | IN_MODIFY | IN_CLOSE_WRITE | IN_DELETE_SELF | IN_MOVE_SELF;
  Inspection result{{NameItem::Kind::opaque, path}};
  NameAttributes found;
  const struct statx& status = found.status;
  if (system == FileSystem::opaque) return result;
  if (!read_status(AT_FDCWD, path, &found.status) && errno == ENOENT) result.item.kind = NameItem::Kind::absent;
  if (!can_be_cached(path, status)) return result;
  const bool is_system = is_system_file(path, status);
  const bool may_lease = S_ISREG(status.stx_mode) && (geteuid() == 0 || geteuid() == status.stx_uid);
  const Fd file = may_lease ? open_quietly(path) : Fd();
  const u32 uses = is_system ? 0 : kEventsOfUse | (may_lease ? IN_OPEN : 0);
  result.watch = inotify_add_watch(inotify, path.c_str(), kEvents | uses | IN_DONT_FOLLOW | IN_MASK_ADD);
  const int writers = may_lease ? probe_for_writers(file.get()) : EACCES;
  if (result.watch < 0 || !read_status(AT_FDCWD, path, &found.status)) return result;
  const bool is_proven = !S_ISREG(status.stx_mode) || (writers == 0 && system != FileSystem::overlay) ||
                         (is_system && writers != EAGAIN && is_old(status));
  found.is_settled = system != FileSystem::memory && is_old(status);
  result.must_be_polled = !is_proven && may_poll && found.is_settled != 0 && (writers == 0 || !may_lease);
  found.is_stable = is_proven || result.must_be_polled;
  found.has_lasting_offsets = system == FileSystem::disk;
  const std::string target = S_ISLNK(status.stx_mode) ? link_target(path) : "";
  if (S_ISLNK(status.stx_mode) && target.empty()) return result;
  found.read_error = target.empty() ? access_error(path, R_OK) : 0;
  found.execute_error = target.empty() ? access_error(path, X_OK) : 0;
  result.item = NameItem::of(NameItem::Kind::present, path, found);
  result.item.data += target;
  return result;
}

}  // namespace omig::host
