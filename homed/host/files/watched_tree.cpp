// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/watched_tree.h"

#include <dirent.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <poll.h>
#include <sys/inotify.h>
#include <sys/ioctl.h>
#include <sys/statvfs.h>

#include <algorithm>
#include <climits>

#include "homed/host/files/name_tree.h"
#include "lib/os/mounts.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

using Kind = NameItem::Kind;

constexpr u32 kOfEntries = IN_CREATE | IN_DELETE | IN_MOVED_FROM | IN_MOVED_TO;
// A store through a mapping raises no event, but the end of that mapping does.
constexpr u32 kEvents = kOfEntries | IN_ATTRIB | IN_MODIFY | IN_CLOSE_WRITE | IN_DELETE_SELF | IN_MOVE_SELF;

// Only this kernel changes these, and it compares their names byte by byte unless a directory says otherwise.
bool raises_all_events(std::string_view type) {
  constexpr std::array<std::string_view, 11> kLocal{"ext2",  "ext3",  "ext4",    "xfs",      "btrfs", "f2fs",
                                                    "tmpfs", "ramfs", "overlay", "squashfs", "erofs"};
  return std::ranges::find(kLocal, type) != kLocal.end();
}

std::string joined(std::string_view directory, std::string_view name) {
  return std::string(directory == "/" ? "" : directory).append("/").append(name);
}

size_t share_of_watches() {
  constexpr size_t kMost = 100'000;
  constexpr size_t kLeast = 2'048;
  return std::clamp(leading_integer<size_t>(read_file("/proc/sys/fs/inotify/max_user_watches")) / 4, kLeast, kMost);
}

Fd open_directory(const std::string& path) {
  constexpr int kFlags = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC;
  Fd directory(open(path.c_str(), kFlags | O_NOATIME));
  return directory ? std::move(directory) : Fd(open(path.c_str(), kFlags));
}

bool ignores_case(const std::string& directory) {
  int flags = 0;
  return ioctl(open_directory(directory).get(), FS_IOC_GETFLAGS, &flags) == 0 && (flags & FS_CASEFOLD_FL) != 0;
}

std::optional<std::string> read_entries(const std::string& path, size_t most_bytes) {
  const Fd directory = open_directory(path);
  std::string entries;
  alignas(dirent64) char piece[32 << 10];
  for (ssize_t got = 0; (got = getdents64(directory.get(), piece, sizeof piece)) != 0;) {
    if (got < 0 || entries.size() + static_cast<size_t>(got) > most_bytes) return std::nullopt;
    entries.append(piece, static_cast<size_t>(got));
  }
  return entries;
}

i32 access_error(const std::string& path, int mode) { return access(path.c_str(), mode) == 0 ? 0 : errno; }

// Returns nothing for what is not cached: devices, pipes and sockets, and names that can change without an event.
std::optional<NameItem> read_present(const std::string& path) {
  NameAttributes found;
  const struct statx& status = found.status;
  if (statx(AT_FDCWD, path.c_str(), AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT, STATX_BASIC_STATS | STATX_BTIME,
            &found.status) != 0 ||
      (status.stx_attributes & STATX_ATTR_ENCRYPTED) != 0)
    return std::nullopt;
  if (S_ISLNK(status.stx_mode)) {
    char target[PATH_MAX];
    const ssize_t length = readlink(path.c_str(), target, sizeof target);
    if (length <= 0) return std::nullopt;
    NameItem item = NameItem::of(Kind::present, path, found);
    item.data.append(target, static_cast<size_t>(length));
    return item;
  }
  if (!S_ISREG(status.stx_mode) && (!S_ISDIR(status.stx_mode) || ignores_case(path))) return std::nullopt;
  found.read_error = access_error(path, R_OK);
  found.execute_error = access_error(path, X_OK);
  return NameItem::of(Kind::present, path, found);
}

}  // namespace

WatchedTree::WatchedTree(size_t most_entries)
    : mounts_(open("/proc/self/mountinfo", O_RDONLY | O_CLOEXEC)),
      most_entries_(most_entries != 0 ? most_entries : share_of_watches()) {
  reset();
}

void WatchedTree::reset() {
  must_reset_ = false;
  entries_.clear();
  paths_.clear();
  inotify_.reset();
  inotify_ = Fd(inotify_init1(IN_NONBLOCK | IN_CLOEXEC));
  mount_points_.clear();
  for (const Mount& mount : parse_mountinfo(read_file("/proc/self/mountinfo")))
    mount_points_[mount.point] = raises_all_events(mount.type);
}

// A mount of another type is not even looked at, because its server may not answer.
bool WatchedTree::is_opaque_mount(const std::string& path) const {
  constexpr unsigned long kNoSymlinkFollowing = 0x2000;  // ST_NOSYMFOLLOW
  const auto mount = mount_points_.find(path);
  if (mount == mount_points_.end()) return path == "/";
  struct statvfs system {};
  return !mount->second || statvfs(path.c_str(), &system) != 0 || (system.f_flag & kNoSymlinkFollowing) != 0;
}

NameItem WatchedTree::describe(const std::string& path) {
  NameItem item{Kind::opaque, path};
  Entry entry;
  if (!is_opaque_mount(path)) {
    entry.watch = inotify_add_watch(inotify_.get(), path.c_str(), kEvents | IN_DONT_FOLLOW);
    if (entry.watch < 0 && errno == ENOENT) item.kind = Kind::absent;
  }
  if (entry.watch >= 0) {
    if (std::optional<NameItem> present = read_present(path)) {
      item = std::move(*present);
      const struct statx status = item.as<NameAttributes>()->status;
      entry.is_directory = S_ISDIR(status.stx_mode);
      if (S_ISREG(status.stx_mode)) entry.ctime = {status.stx_ctime.tv_sec, status.stx_ctime.tv_nsec};
    } else if (!paths_.contains(entry.watch)) {
      inotify_rm_watch(inotify_.get(), std::exchange(entry.watch, -1));
    }
  }
  set_entry(path, entry);
  return item;
}

// If the name had another inode, an event of its directory is on the way that drops it at all hosts.
void WatchedTree::set_entry(const std::string& path, Entry entry) {
  const auto known = entries_.find(path);
  if (known != entries_.end() && known->second.watch != entry.watch)
    erase(known);
  else if (known != entries_.end())
    std::tie(entry.ctime, entry.is_fetched) = std::pair(known->second.ctime, known->second.is_fetched);
  entries_[path] = entry;
  if (entry.watch >= 0) paths_[entry.watch].insert(path);
  must_reset_ = must_reset_ || entries_.size() > most_entries_;
}

void WatchedTree::look_up(std::string_view path, u32 known, NameMessage* answer) {
  if (!path.starts_with('/') || path.find('\0') != std::string_view::npos) return;
  const std::vector<std::string_view> names = split_at(path.substr(1), '/');
  std::string at = "/";
  std::string parent;
  for (size_t depth = 0; depth <= names.size(); ++depth) {
    if (depth > 0) {
      const std::string_view name = names[depth - 1];
      if (name.empty() || name == "." || name == "..") return;
      parent = std::exchange(at, joined(at, name));
    }
    if (const auto entry = entries_.find(at); depth < known && entry != entries_.end() && entry->second.is_directory)
      continue;
    answer->push_back(describe(at));
    if (answer->back().kind == Kind::absent) offer_listing(parent, answer);
    if (!entries_.at(at).is_directory) return;
  }
}

// Who has looked for one name in vain will look for others, as in a search path. A directory that is changing would
// have to be sent again and again.
void WatchedTree::offer_listing(const std::string& directory, NameMessage* answer) {
  constexpr size_t kMostBytes = 96 << 10;
  constexpr time_t kQuietForS = 2;
  struct stat status {};
  if (lstat(directory.c_str(), &status) != 0 || time(nullptr) - status.st_ctime < kQuietForS ||
      status.st_size > static_cast<off_t>(2 * kMostBytes))
    return;
  entries_.at(directory).is_touched = false;
  if (auto entries = read_entries(directory, kMostBytes)) answer->push_back({Kind::listing, directory, *entries});
}

void WatchedTree::list(const std::string& directory, NameMessage* answer) {
  constexpr size_t kMostBytes = 1 << 20;
  const auto entry = entries_.find(directory);
  if (entry == entries_.end() || !entry->second.is_directory) return;
  entry->second.is_touched = false;
  std::optional<std::string> entries = read_entries(directory, kMostBytes);
  answer->push_back({entries ? Kind::listing : Kind::unlistable, directory, std::move(entries).value_or("")});
}

void WatchedTree::survey(const std::string& directory, NameMessage* answer) {
  const auto entry = entries_.find(directory);
  if (entry == entries_.end() || !entry->second.is_directory) return;
  const std::shared_ptr<const Listing> listing =
      Listing::parse(read_entries(directory, Listing::kMostSurveyedBytes).value_or(""));
  if (!listing || entries_.size() + listing->names().size() > most_entries_ / 2) return;
  for (const std::string_view name : listing->names())
    if (const std::string path = joined(directory, name); name != "." && name != ".." && path.size() < PATH_MAX)
      answer->push_back(describe(path));
}

bool WatchedTree::note_fetched(const std::string& file) {
  const auto entry = entries_.find(file);
  if (entry == entries_.end() || !entry->second.ctime) return false;
  return entry->second.is_fetched = true;
}

bool WatchedTree::confirm(const std::string& directory) {
  constexpr size_t kMostFiles = 2'048;
  const std::string below = joined(directory, "");
  std::vector<Entries::const_iterator> files;
  for (auto at = entries_.lower_bound(below); at != entries_.end() && at->first.starts_with(below);) {
    if (const size_t slash = at->first.find('/', below.size()); slash != std::string::npos) {
      at = entries_.lower_bound(at->first.substr(0, slash) + static_cast<char>('/' + 1));
      continue;
    }
    if (at->second.is_fetched) files.emplace_back(at);
    ++at;
  }
  if (!entries_.contains(directory) || files.size() > kMostFiles) return false;
  const Fd opened = open_directory(directory);
  std::vector<std::string> changed;
  for (const auto& file : files) {
    struct stat now {};
    if (fstatat(opened.get(), file->first.c_str() + below.size(), &now, AT_SYMLINK_NOFOLLOW) != 0 ||
        file->second.ctime != std::pair<i64, i64>(now.st_ctim.tv_sec, now.st_ctim.tv_nsec))
      changed.push_back(file->first);
  }
  for (const std::string& path : changed) drop(path, &found_changes_);
  return true;
}

WatchedTree::Entries::iterator WatchedTree::erase(Entries::iterator entry) {
  const auto paths = paths_.find(entry->second.watch);
  if (paths != paths_.end() && paths->second.erase(entry->first) != 0 && paths->second.empty()) {
    inotify_rm_watch(inotify_.get(), paths->first);
    paths_.erase(paths);
  }
  return entries_.erase(entry);
}

void WatchedTree::drop(const std::string& path, NameMessage* changes) {
  const auto entry = entries_.find(path);
  if (entry == entries_.end()) return;
  erase(entry);
  const std::string below = joined(path, "");
  for (auto at = entries_.lower_bound(below); at != entries_.end() && at->first.starts_with(below);) at = erase(at);
  changes->push_back({Kind::dropped, path});
}

// What happens within an entry of a directory is also reported to that entry's own watch, if anybody cares.
void WatchedTree::take_event(int watch, u32 mask, std::string_view name, NameMessage* changes) {
  must_reset_ = must_reset_ || (mask & IN_Q_OVERFLOW) != 0;
  const auto found = paths_.find(watch);
  if (found == paths_.end() || (!name.empty() && (mask & kOfEntries) == 0)) return;
  for (const std::string& path : std::set(found->second)) {
    drop(name.empty() ? path : joined(path, name), changes);
    const auto directory = entries_.find(path);
    if (directory != entries_.end() && !std::exchange(directory->second.is_touched, true))
      changes->push_back({Kind::touched, path});
  }
}

NameMessage WatchedTree::take_changes() {
  constexpr int kMostReads = 256;  // These hold several full queues.
  NameMessage changes = std::exchange(found_changes_, {});
  alignas(inotify_event) char events[16 << 10];
  int reads = 0;
  for (ssize_t got = 0; reads < kMostReads && (got = read(inotify_.get(), events, sizeof events)) > 0; ++reads) {
    for (const char* at = events; at < events + got;) {
      inotify_event event{};
      std::memcpy(&event, at, sizeof event);
      take_event(event.wd, event.mask, event.len == 0 ? "" : at + sizeof event, &changes);
      at += sizeof event + event.len;
    }
  }
  pollfd mounts{mounts_.get(), POLLPRI, 0};
  if (poll(&mounts, 1, 0) == 0 && !must_reset_ && reads < kMostReads) return changes;
  reset();
  return {{Kind::dropped, "/"}};
}

}  // namespace omig::host
