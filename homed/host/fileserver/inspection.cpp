// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/inspection.h"

#include <linux/fs.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include <climits>

#include "homed/process/named_files.h"
#include "lib/wire/posts.h"

namespace omig::host {
namespace {

constexpr u32 kEventsOfInode = IN_ATTRIB | IN_DELETE_SELF | IN_MOVE_SELF | IN_DONT_FOLLOW | IN_MASK_ADD;
constexpr u32 kEventsOfChange = kEventsOfInode | kEventsOfEntries | IN_MODIFY | IN_CLOSE_WRITE;

bool read_status(int start, const std::string& path, struct statx* status, int sync = AT_STATX_SYNC_AS_STAT) {
  constexpr int kFlags = AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT | AT_EMPTY_PATH;
  return statx(start, path.c_str(), kFlags | sync, STATX_BASIC_STATS | STATX_BTIME, status) == 0;
}

bool is_old(const struct statx& status) { return !has_just_changed(stat_of(status), time(nullptr)); }

// Daemons keep their state there, and some publish it by storing to a mapping.
bool is_variable_data(const std::string& path, const struct statx& status) {
  constexpr std::array<std::string_view, 4> kFolders{"/dev/", "/run/", "/tmp/", "/var/"};
  return S_ISREG(status.stx_mode) &&
         std::ranges::any_of(kFolders, [&](std::string_view folder) { return path.starts_with(folder); });
}

// Packages replace their files, and all programs open them all the time.
bool is_system_file(const std::string& path, const struct statx& status) {
  return (status.stx_mode & (S_IWGRP | S_IWOTH)) == 0 && is_old(status) &&
         (is_installed_file(path + "/") || (status.stx_uid == 0 && geteuid() != 0 && !is_variable_data(path, status)));
}

// Devices, pipes and sockets are not cached, and neither are names that can change without an event.
bool can_be_cached(const std::string& path, const struct statx& status) {
  if ((status.stx_attributes & STATX_ATTR_ENCRYPTED) != 0) return false;
  if (!S_ISDIR(status.stx_mode)) return S_ISREG(status.stx_mode) || S_ISLNK(status.stx_mode);
  int flags = 0;
  return ioctl(open_quietly(path, O_DIRECTORY).get(), FS_IOC_GETFLAGS, &flags) != 0 || (flags & FS_CASEFOLD_FL) == 0;
}

i32 access_error(const std::string& path, int mode) { return access(path.c_str(), mode) == 0 ? 0 : errno; }

auto version_of(const struct statx& s) {
  return std::tuple(s.stx_ino, s.stx_size, s.stx_attributes, s.stx_ctime.tv_sec, s.stx_ctime.tv_nsec,
                    s.stx_mtime.tv_sec, s.stx_mtime.tv_nsec);
}

std::chrono::nanoseconds time_since_change(const struct statx& status) {
  constexpr i64 kLatestS = i64{1} << 33;  // A later time would overflow.
  return std::chrono::system_clock::now().time_since_epoch() - std::chrono::nanoseconds(status.stx_ctime.tv_nsec) -
         std::chrono::seconds(std::clamp<i64>(status.stx_ctime.tv_sec, 0, kLatestS));
}

// A directory cannot be copied, so a false difference would fail the program's calls. An overlay gives one a new birth
// when it copies it up, and a server may give it a new handle. A snapshot of btrfs makes its stubs anew at each lookup.
u64 generation_of(const std::string& path, const struct statx& status, FileSystem system) {
  constexpr u64 kInodeOfStubs = 2;
  const bool may_be_born_again = system == FileSystem::overlay || is_shared(system) || status.stx_ino == kInodeOfStubs;
  if (S_ISDIR(status.stx_mode) ? may_be_born_again : !S_ISREG(status.stx_mode)) return 0;
  if ((status.stx_mask & STATX_BTIME) != 0)
    return wire::generation_of_birth(status.stx_btime.tv_sec, status.stx_btime.tv_nsec);
  wire::FileHandle handle;
  int mount = 0;
  return syscall(SYS_name_to_handle_at, AT_FDCWD, path.c_str(), &handle, &mount, 0) == 0 ? handle.generation() : 0;
}

NameItem present_item(const std::string& path, NameAttributes found) {
  const std::string target = S_ISLNK(found.status.stx_mode) ? link_target(path) : "";
  if (S_ISLNK(found.status.stx_mode) && target.empty()) return {NameItem::Kind::opaque, path};
  found.read_error = target.empty() ? access_error(path, R_OK) : 0;
  found.execute_error = target.empty() ? access_error(path, X_OK) : 0;
  NameItem item = NameItem::of(NameItem::Kind::present, path, found);
  item.data += target;
  return item;
}

// A FUSE server that makes up its files' bytes turns the page cache off, and such a file cannot be mapped shared.
bool uses_page_cache(int fd) {
  void* const page = mmap(nullptr, kPageSize, PROT_NONE, MAP_SHARED, fd, 0);
  return page != MAP_FAILED && munmap(page, kPageSize) == 0;
}

// NFS has no leases to speak of, but it writes dirty pages back before it tells the ctime. MFS has no such pages.
bool ctime_shows_stores(FileSystem system) { return system == FileSystem::nfs || system == FileSystem::mfs; }

// FUSE servers with whole seconds pass the mtime off as the ctime.
bool has_true_ctime(FileSystem system, const struct statx& status) {
  return system != FileSystem::fuse || status.stx_ctime.tv_nsec != 0;
}

// A second change within one tick of the server's clock would leave the ctime as it is. For a system file the mtime
// will do, because each version of a package has its own.
bool ctime_shows_changes(FileSystem system, const std::string& path, int fd, const struct statx& status) {
  const bool has_fractions = status.stx_ctime.tv_nsec != 0;
  if (time_since_change(status) < milliseconds(has_fractions ? 20 : 2'000)) return false;
  if (ctime_shows_stores(system)) return true;
  if (!has_true_ctime(system, status) && !is_system_file(path, status)) return false;
  if (system == FileSystem::fuse && !uses_page_cache(fd)) return false;
  const int writers = probe_for_writers(fd);
  if (writers == 0 || (writers != EAGAIN && is_old(status))) return true;
  // CephFS and GFS2 have no leases. Once the pages are clean, the next store through a mapping changes the ctime.
  return writers == EINVAL && system == FileSystem::cluster &&
         sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WRITE_AND_WAIT) == 0;
}

// What has no ctime is made up by its server, perhaps for each caller.
Inspection inspect_shared(int inotify, const std::string& path, FileSystem system) {
  Inspection result{{NameItem::Kind::opaque, path}};
  NameAttributes found{.is_shared = 1};
  const struct statx& status = found.status;
  if (!read_status(AT_FDCWD, path, &found.status) && errno == ENOENT) result.item.kind = NameItem::Kind::absent;
  const u32 type = status.stx_mode & S_IFMT;
  if ((type != S_IFREG && type != S_IFDIR && type != S_IFLNK) || status.stx_ctime.tv_sec == 0 ||
      (status.stx_attributes & (STATX_ATTR_ENCRYPTED | STATX_ATTR_AUTOMOUNT)) != 0)
    return result;
  const Fd file = type == S_IFREG && !ctime_shows_stores(system) ? open_quietly(path) : Fd();
  const bool may_lease = file && probe_for_writers(file.get()) == 0;
  result.watch = inotify_add_watch(inotify, path.c_str(), kEventsOfChange | (may_lease ? IN_OPEN : 0));
  if (result.watch < 0 || !read_status(AT_FDCWD, path, &found.status, AT_STATX_FORCE_SYNC) ||
      (status.stx_mode & S_IFMT) != type)
    return result;
  found.is_stable = type != S_IFREG || ctime_shows_changes(system, path, file.get(), status);
  found.generation = generation_of(path, status, system);
  found.is_settled = system != FileSystem::mfs && has_true_ctime(system, status) && is_old(status);
  result.item = present_item(path, found);
  return result;
}

// A watch on the entries of /dev would report each write to /dev/null.
Inspection inspect_parent_of_mounts(int inotify, const std::string& path) {
  Inspection result{{NameItem::Kind::opaque, path},
                    inotify_add_watch(inotify, path.c_str(), kEventsOfInode | IN_ONLYDIR)};
  if (NameAttributes found{.has_only_mounts = 1}; result.watch >= 0 && read_status(AT_FDCWD, path, &found.status))
    result.item = present_item(path, found);
  return result;
}

// A directory that can only be searched, as some sites have /home, cannot be watched. Its ctime tells of any change.
Inspection inspect_unreadable(const std::string& path, NameAttributes found) {
  if (!S_ISDIR(found.status.stx_mode) || !is_old(found.status) || access_error(path, X_OK) != 0)
    return {{NameItem::Kind::opaque, path}};
  found.is_stable = 1;
  return {.item = present_item(path, found), .must_be_polled = true};
}

}  // namespace

// Confirmations make up for the events that are missed where one file goes by several spellings. ZFS tells since its
// release 2.2 that it does not fold case.
FileSystem file_system_of(const Mount& mount) {
  const auto is_among = [&](std::initializer_list<std::string_view> types) {
    return std::ranges::count(types, mount.type) != 0;
  };
  if (is_among({"ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs", "bcachefs", "nilfs2", "reiserfs"}) ||
      (mount.type == "zfs" && mount.has_option("casesensitive")))
    return FileSystem::disk;
  if (is_among({"tmpfs", "ramfs", "squashfs", "erofs"})) return FileSystem::memory;
  if (is_among({"devtmpfs", "autofs", "fuse.omigfs"})) return FileSystem::mounts;
  if (is_among({"nfs", "nfs4"})) return FileSystem::nfs;
  if (is_among({"lustre", "gpfs", "ceph", "gfs2", "ocfs2", "zfs", "jfs"})) return FileSystem::cluster;
  if (is_among({"fuse", "fuseblk", "virtiofs"}) || mount.type.starts_with("fuse.")) return FileSystem::fuse;
  return mount.type == "overlay" ? FileSystem::overlay : FileSystem::opaque;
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

bool is_unchanged(int start, const std::string& path, const NameAttributes& before) {
  struct statx now{};
  return read_status(start, path, &now) && version_of(now) == version_of(before.status);
}

Difference revalidate(const std::string& path, NameAttributes* described) {
  struct statx now{};
  const struct statx before = described->status;
  if (!read_status(AT_FDCWD, path, &now, AT_STATX_FORCE_SYNC))
    return errno == ENOENT && before.stx_mode == 0 ? Difference::none : Difference::all;
  const auto identity = [](const struct statx& s) { return std::tuple(s.stx_ino, s.stx_mode, s.stx_uid, s.stx_gid); };
  if (identity(now) != identity(before)) return Difference::all;
  if (described->is_stable == 0) return Difference::none;
  if (version_of(now) == version_of(before) && now.stx_nlink == before.stx_nlink) {
    NameUse::of(now).apply_to(described->status);
    return NameUse::of(now) == NameUse::of(before) ? Difference::none : Difference::use;
  }
  if (!S_ISDIR(now.stx_mode) || access_error(path, R_OK) != described->read_error ||
      access_error(path, X_OK) != described->execute_error)
    return Difference::all;
  described->status = now;
  return Difference::entries;
}

bool shows_recent_change(const NameItem& item) {
  constexpr std::chrono::seconds kClockError{2};
  struct statx status{};
  if (item.kind == NameItem::Kind::present) status = item.as<NameAttributes>()->status;
  if (item.kind == NameItem::Kind::absent) read_status(AT_FDCWD, directory_of(item.path), &status);
  if (item.kind == NameItem::Kind::listing) read_status(AT_FDCWD, item.path, &status);
  return time_since_change(status) < kConfirmationLifetime + kClockError;
}

// Mappings and asynchronous I/O change a file without an event, so it is stable only while nobody can write to it.
// Where no lease can tell, as for a mapping below an overlay, its age and its ctime must do.
Inspection inspect(int inotify, const std::string& path, FileSystem system, bool may_poll, XattrProbe* xattrs) {
  if (is_shared(system)) return inspect_shared(inotify, path, system);
  if (system == FileSystem::mounts) return inspect_parent_of_mounts(inotify, path);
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
  result.watch = inotify_add_watch(inotify, path.c_str(), kEventsOfChange | uses);
  if (result.watch < 0 && errno == EACCES && may_poll) return inspect_unreadable(path, found);
  const int writers = may_lease ? probe_for_writers(file.get()) : EACCES;
  if (result.watch < 0 || !read_status(AT_FDCWD, path, &found.status)) return result;
  const bool is_proven = !S_ISREG(status.stx_mode) || (writers == 0 && system != FileSystem::overlay) ||
                         (is_system && writers != EAGAIN && is_old(status));
  const bool has_clean_pages = system != FileSystem::memory && is_old(status);
  found.is_settled = has_clean_pages && (!may_be_from_image(stat_of(status)) || is_installed_file(path));
  result.must_be_polled = !is_proven && may_poll && has_clean_pages && (writers == 0 || !may_lease);
  found.is_stable = is_proven || result.must_be_polled;
  if (found.is_stable != 0) found.xattrs = xattrs->absence_of(path, status);
  found.generation = generation_of(path, status, system);
  found.has_lasting_offsets = system == FileSystem::disk;
  result.item = present_item(path, found);
  return result;
}

}  // namespace omig::host
