// SPDX-License-Identifier: Apache-2.0
#include "homed/host/fileserver/watched_tree.h"

#include <dirent.h>
#include <fcntl.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/statvfs.h>

#include <algorithm>
#include <climits>

#include "lib/os/proc.h"

namespace omig::host {
namespace {

using Kind = NameItem::Kind;

// One question keeps a shared file system busy for so long at most, because all other hosts wait meanwhile.
constexpr milliseconds kLongestAtServer{100};

std::string joined(std::string_view directory, std::string_view name) {
  return std::string(directory == "/" ? "" : directory).append("/").append(name);
}

size_t share_of_watches() {
  constexpr size_t kMost = 100'000;
  constexpr size_t kLeast = 2'048;
  return std::clamp(leading_integer<size_t>(read_file("/proc/sys/fs/inotify/max_user_watches")) / 4, kLeast, kMost);
}

// A message has room for one large listing. A shared one would have to be read again at each confirmation.
constexpr size_t kMostListedBytes = 1 << 20, kMostBytesOfLargeListing = 8 << 20;

std::optional<std::string> read_entries(const std::string& path, size_t most_bytes = kMostListedBytes) {
  const Fd directory = open_quietly(path, O_DIRECTORY);
  std::string entries;
  alignas(dirent64) char piece[32 << 10] = {};  // The padding of each entry travels to another node.
  for (ssize_t got = 0; (got = getdents64(directory.get(), piece, sizeof piece)) != 0;) {
    if (got < 0 || entries.size() + static_cast<size_t>(got) > most_bytes) return std::nullopt;
    entries.append(piece, static_cast<size_t>(got));
  }
  return entries;
}

// The kernel leaves the padding behind each name as it finds it.
size_t hash_of_names(const std::optional<std::string>& entries) {
  std::string names;
  if (const std::shared_ptr<const Listing> listing = Listing::parse(entries.value_or("")))
    for (const std::string_view name : listing->names()) names.append(name).push_back('/');
  return std::hash<std::string>()(names);
}

}  // namespace

WatchedTree::WatchedTree(size_t most_entries)
    : mounts_(open("/proc/self/mountinfo", O_RDONLY | O_CLOEXEC)),
      most_entries_(most_entries != 0 ? most_entries : share_of_watches()) {
  reset();
}

void WatchedTree::reset() {
  must_reset_ = has_shared_names_ = false;
  entries_.clear();
  paths_.clear();
  polled_.clear();
  changes_.clear();
  inotify_.reset();
  inotify_ = Fd(inotify_init1(IN_NONBLOCK | IN_CLOEXEC));
  mount_points_.clear();
  devices_.clear();
  xattrs_ = {};
  for (const Mount& mount : parse_mountinfo(read_file("/proc/self/mountinfo"))) {
    mount_points_[mount.point] = file_system_of(mount);
    if (mount.type == "fuse.omigfs")
      mount_points_[joined(mount.point, "mfs")] = FileSystem::mfs;
    else
      devices_[mount.device] = file_system_of(mount);
  }
}

std::string WatchedTree::path_in_mfs(const std::string& path) const {
  for (const auto& [point, system] : mount_points_)
    if (system == FileSystem::mfs && path.starts_with(joined(point, ""))) return path.substr(point.size() + 1);
  return "";
}

// A server that no guest has asked for may be down. An automount point may lead to one.
bool WatchedTree::is_mount_of_server(const std::string& path) const {
  const auto mount = mount_points_.find(path);
  return mount != mount_points_.end() && (is_shared(mount->second) || mount->second == FileSystem::mounts);
}

bool WatchedTree::is_beyond(Reach reach, const std::string& path) const {
  return reach == Reach::known_servers && !entries_.contains(path) && is_mount_of_server(path);
}

// A mount of another type is not even looked at, because its server may not answer.
FileSystem WatchedTree::system_of(const std::string& path) const {
  constexpr unsigned long kNoSymlinkFollowing = 0x2000;  // ST_NOSYMFOLLOW
  const auto mount = mount_points_.find(path);
  const auto parent = entries_.find(directory_of(path));
  const FileSystem above = parent != entries_.end() ? parent->second.system : FileSystem::opaque;
  // ZFS mounts a snapshot when somebody looks into its hidden directory.
  if (mount == mount_points_.end())
    return above == FileSystem::mounts || path.ends_with("/.zfs") ? FileSystem::opaque : above;
  // Looking at an automount point that has no mounts in it could mount it.
  const auto next = mount_points_.lower_bound(joined(path, ""));
  if (mount->second == FileSystem::mounts &&
      (next == mount_points_.end() || !next->first.starts_with(joined(path, ""))))
    return FileSystem::opaque;
  struct statvfs system{};
  const bool is_plain = mount->second != FileSystem::opaque && statvfs(path.c_str(), &system) == 0 &&
                        (system.f_flag & kNoSymlinkFollowing) == 0;
  return is_plain ? mount->second : FileSystem::opaque;
}

// A mount point's path is wrong once a directory above it has been renamed, or covered by another mount.
bool WatchedTree::is_of_other_system(const NameItem& item, FileSystem expected) const {
  const std::optional<NameAttributes> found = item.kind == Kind::present ? item.as<NameAttributes>() : std::nullopt;
  if (!found || !S_ISDIR(found->status.stx_mode)) return false;
  if ((found->status.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0 && !mount_points_.contains(item.path)) return true;
  const auto device = devices_.find(device_of(found->status));
  return device != devices_.end() && device->second != expected;
}

// All hosts get the same description of a file until it is dropped.
NameItem WatchedTree::describe(const std::string& path) {
  constexpr size_t kMostPolled = 1'024;
  constexpr u64 kComparisonsPerName = 128;  // They take about as long as a host's wait for it.
  const auto known = entries_.find(path);
  if (known != entries_.end() && (is_shared(known->second.system) || known->second.is_unwatched_directory()))
    return describe_again(path);
  if (known != entries_.end() && known->second.is_file())
    return NameItem::of(Kind::present, path, known->second.attributes);
  const FileSystem system = system_of(path);
  Inspection found = inspect(inotify_.get(), path, system, polled_.size() < kMostPolled, &xattrs_);
  if (is_of_other_system(found.item, system)) found.item = {Kind::opaque, path};
  const bool was_touched = known != entries_.end() && (known->second.is_touched || known->second.was_touched);
  const u32 reports_left = known != entries_.end() ? known->second.reports_left : 0;
  // If the name had another inode, an event of its directory is on the way that drops it at all hosts.
  if (known != entries_.end() && known->second.watch != found.watch) erase(known);
  Entry& entry = entries_[path] = {found.watch, system, found.item.as<NameAttributes>().value_or(NameAttributes())};
  entry.kind = found.item.kind;
  entry.was_touched = was_touched;
  entry.reports_left = reports_left;
  const auto parent = entries_.find(directory_of(path));
  entry.is_behind_server = is_shared(system) || (parent != entries_.end() && parent->second.is_behind_server);
  if (entry.attributes.is_shared != 0) entry.target = found.item.data.substr(sizeof entry.attributes);
  has_shared_names_ |= is_shared(system);
  if (entry.attributes.has_only_mounts != 0)
    for (const auto& [point, mounted] : mount_points_)
      if (mounted != FileSystem::opaque && directory_of(point) == path)
        found.item.data.append(point, path.size()).push_back('/');
  if (found.watch >= 0) paths_[found.watch].insert(path);
  if (found.must_be_polled) polled_[path] = kComparisonsPerName;
  must_reset_ = must_reset_ || entries_.size() > most_entries_;
  return std::move(found.item);
}

// No event would tell the other hosts of a difference, so a change ends the old description for all of them.
NameItem WatchedTree::describe_again(const std::string& path) {
  const bool was_touched = entries_.at(path).is_touched;
  look_for_unreported_change(path);
  const auto known = entries_.find(path);
  if (known == entries_.end()) return {Kind::dropped, path};
  Entry& entry = known->second;
  if (was_touched) entry.is_touched = false;
  if (entry.kind != Kind::present) return {entry.kind, path};
  NameItem item = NameItem::of(Kind::present, path, entry.attributes);
  item.data += entry.target;
  return item;
}

// Not every file system changes a directory's times with its entries.
void WatchedTree::look_for_unreported_change(const std::string& path) {
  Entry& entry = entries_.at(path);
  if (entry.system == FileSystem::mounts || entry.kind == Kind::opaque) return;
  const Difference difference = revalidate(path, &entry.attributes);
  if (difference == Difference::all || (difference == Difference::entries && entry.is_unwatched_directory()))
    return drop(path);
  if (difference == Difference::use)
    changes_.push_back(NameItem::of(Kind::used, path, NameUse::of(entry.attributes.status)));
  if (difference == Difference::entries ||
      (entry.listing_hash && entry.listing_hash != hash_of_names(read_entries(path))))
    touch(path);
}

void WatchedTree::confirm(std::string_view paths, NameMessage* answer) {
  const auto end = std::chrono::steady_clock::now() + kLongestAtServer;
  for (const std::string_view each : split_at(paths, '\0')) {
    if (!entries_.contains(each)) continue;  // The host is about to hear that it has been dropped.
    answer->push_back({Kind::confirmed, std::string(each)});
    look_for_unreported_change(answer->back().path);
    if (std::chrono::steady_clock::now() > end) return;
  }
}

void WatchedTree::look_up(std::string_view path, u32 known, NameMessage* answer, Reach reach) {
  if (!path.starts_with('/') || path.contains('\0')) return;
  const std::vector<std::string_view> names = split_at(path.substr(1), '/');
  std::string at = "/";
  std::string parent;
  for (size_t depth = 0; depth <= names.size(); ++depth) {
    if (depth > 0) {
      const std::string_view name = names[depth - 1];
      if (name.empty() || name == "." || name == "..") return;
      parent = std::exchange(at, joined(at, name));
    }
    if (const auto entry = entries_.find(at); depth < known && entry != entries_.end() && entry->second.is_directory())
      continue;
    if (is_beyond(reach, at)) return;
    answer->push_back(describe(at));
    if (answer->back().kind == Kind::dropped) return;
    if (answer->back().kind == Kind::absent && !is_shared(entries_.at(at).system)) offer_listing(parent, answer);
    if (!entries_.at(at).is_directory()) return;
  }
}

// The path may come from a visited node, which must not be able to order a huge answer.
bool WatchedTree::resolve(std::string path, NameMessage* answer, Reach reach) {
  constexpr int kMostLinks = 8, kMostDescribed = 64;
  if (!path.starts_with('/') || path.contains('\0')) return false;
  const auto is_directory = [&](const std::string& each) {
    const auto entry = entries_.find(each);
    return entry != entries_.end() && entry->second.is_directory();
  };
  std::string at = "/";
  int links = 0, described = 0;
  for (std::string_view rest = path; is_directory(at);) {
    const std::string_view name = take_component(rest);
    at = name == ".." ? directory_of(at) : name == "." || name.empty() ? at : joined(at, name);
    if (at.size() >= PATH_MAX || is_beyond(reach, at)) break;
    if (links == 0 && !rest.empty() && is_directory(at)) continue;
    if (++described > kMostDescribed) break;
    const NameItem& item = answer->emplace_back(describe(at));
    if (!item.is_link() && rest.empty()) return item.kind == Kind::present;
    if (!item.is_link()) continue;
    if (++links > kMostLinks) break;
    rest = path = item.data.substr(sizeof(NameAttributes)).append(rest);
    at = path.starts_with('/') ? "/" : directory_of(at);
  }
  return false;
}

// Who has looked for one name in vain will look for others, as in a search path, or before each new output. A
// directory that is changing would have to be sent again and again, so the names that change are reported for a while.
void WatchedTree::offer_listing(const std::string& directory, NameMessage* answer) {
  constexpr off_t kMostBytes = 192 << 10, kSmallBytes = 8 << 10;
  constexpr time_t kQuietForS = 2;
  constexpr u32 kReports = 128;
  const auto is_it = [&](const NameItem& each) { return each.kind == Kind::listing && each.path == directory; };
  if (std::ranges::any_of(*answer, is_it)) return;
  const auto entry = entries_.find(directory);
  struct stat status{};
  if (entry == entries_.end() || lstat(directory.c_str(), &status) != 0 || status.st_size > kMostBytes) return;
  const bool is_changing =
      (entry->second.is_touched || entry->second.was_touched) && time(nullptr) - status.st_ctime < kQuietForS;
  if (is_changing && entry->second.reports_left != 0 && status.st_size > kSmallBytes) return;
  if (list(directory, answer) && is_changing) entries_.at(directory).reports_left = kReports;
}

bool WatchedTree::list(const std::string& directory, NameMessage* answer) {
  const auto entry = entries_.find(directory);
  if (entry == entries_.end() || !entry->second.is_directory()) return false;
  const FileSystem system = entry->second.system;
  if (entry->second.is_touched && answer->emplace_back(describe(directory)).kind == Kind::dropped) return false;
  if (std::ranges::any_of(*answer, [](const NameItem& each) { return each.data.size() > kMostListedBytes; }))
    return false;
  const size_t most_bytes = is_shared(system) ? kMostListedBytes : kMostBytesOfLargeListing;
  const std::optional<std::string> entries =
      system == FileSystem::mounts ? std::nullopt : read_entries(directory, most_bytes);
  if (entries && is_shared(system)) {
    const size_t hash = hash_of_names(entries);
    if (std::exchange(entry->second.listing_hash, hash).value_or(hash) != hash) {
      touch(directory);
      return false;
    }
  }
  answer->push_back({entries ? Kind::listing : Kind::unlistable, directory, entries.value_or("")});
  return entries.has_value();
}

// A tree that is full starts afresh. That costs fewer waits than going on without surveys would.
void WatchedTree::survey(const std::string& directory, size_t most, NameMessage* answer) {
  constexpr size_t kMostDescribedBytes = 64 << 10;
  const auto entry = entries_.find(directory);
  if (entry == entries_.end() || entry->second.attributes.status.stx_size > kMostListedBytes) return;
  if (!list(directory, answer) || answer->back().data.size() > kMostDescribedBytes) return;
  const std::shared_ptr<const Listing> listing = Listing::parse(answer->back().data);
  if (!listing || listing->names().size() > std::min(most, most_entries_ / 2)) return;
  const FileSystem system = entries_.at(directory).system;
  const auto end = std::chrono::steady_clock::now() + kLongestAtServer;
  for (const std::string_view name : listing->names()) {
    const std::string path = joined(directory, name);
    if (is_mount_of_server(path)) continue;
    if (is_shared(system) && std::chrono::steady_clock::now() > end) return;
    if (name != "." && name != ".." && path.size() < PATH_MAX) answer->push_back(describe(path));
  }
}

std::optional<NameAttributes> WatchedTree::stable_file(const std::string& path) const {
  const auto entry = entries_.find(path);
  if (entry == entries_.end() || !entry->second.is_file() || entry->second.attributes.is_stable == 0) return {};
  return entry->second.attributes;
}

void WatchedTree::sweep() {
  constexpr size_t kMostCompared = 2'048;
  std::vector<std::string> unstable;
  // A name is also opaque if its server has failed to answer, and no event tells when that is over.
  for (const auto& [path, entry] : entries_)
    if (entry.kind == Kind::opaque ? entry.is_behind_server || is_mount_of_server(path)
                                   : entry.is_file() && entry.attributes.is_stable == 0)
      unstable.push_back(path);
  for (const std::string& path : unstable) drop(path);
  for (size_t left = std::min(entries_.size(), kMostCompared); left > 0 && !entries_.empty(); --left) {
    const auto next = entries_.upper_bound(swept_);
    const auto& [path, entry] = next != entries_.end() ? *next : *entries_.begin();
    swept_ = path;
    if (!entry.is_behind_server) look_for_unreported_change(swept_);
  }
}

WatchedTree::Entries::iterator WatchedTree::erase(Entries::iterator entry) {
  const auto paths = paths_.find(entry->second.watch);
  if (paths != paths_.end() && paths->second.erase(entry->first) != 0 && paths->second.empty()) {
    inotify_rm_watch(inotify_.get(), paths->first);
    paths_.erase(paths);
  }
  polled_.erase(entry->first);
  return entries_.erase(entry);
}

void WatchedTree::drop(const std::string& path) {
  const auto entry = entries_.find(path);
  if (entry == entries_.end()) return;
  erase(entry);
  const std::string below = joined(path, "");
  for (auto at = entries_.lower_bound(below); at != entries_.end() && at->first.starts_with(below);) at = erase(at);
  changes_.push_back({Kind::dropped, path});
}

void WatchedTree::touch(const std::string& directory, std::string_view changed_name) {
  const auto found = entries_.find(directory);
  if (found == entries_.end()) return;
  Entry& entry = found->second;
  entry.listing_hash.reset();
  if (std::exchange(entry.is_touched, true) && entry.reports_left == 0) return;
  entry.reports_left = entry.reports_left != 0 && !changed_name.empty() ? entry.reports_left - 1 : 0;
  changes_.push_back({Kind::touched, directory, std::string(entry.reports_left != 0 ? changed_name : "")});
}

bool WatchedTree::is_stable(const std::string& path) const {
  const auto entry = entries_.find(path);
  return entry != entries_.end() && entry->second.attributes.is_stable != 0;
}

// What happens within an entry of a directory is also reported to that entry's own watch, if anybody cares.
void WatchedTree::take_event(int watch, u32 mask, std::string_view name) {
  must_reset_ = must_reset_ || (mask & IN_Q_OVERFLOW) != 0;
  if (!name.empty() && (mask & kEventsOfEntries) == 0) return;
  if ((mask & (IN_OPEN | kEventsOfUse)) != 0) {  // A build raises several of these for each header.
    ((mask & IN_OPEN) != 0 ? opened_ : used_).insert(watch);
    return;
  }
  const auto found = paths_.find(watch);
  if (found == paths_.end()) return;
  for (const std::string& path : std::set(found->second)) {
    if (!name.empty()) {
      drop(joined(path, name));
      touch(path, name);
    } else if (mask != IN_MODIFY || is_stable(path)) {
      drop(path);
    }
  }
}

// It takes what is queued now, because a busy directory would otherwise keep it for ever.
u64 WatchedTree::read_events() {
  int queued = 0;
  if (ioctl(inotify_.get(), FIONREAD, &queued) != 0 || queued == 0) return 0;
  std::vector<char> events(queued);
  const ssize_t got = read(inotify_.get(), events.data(), events.size());
  inotify_event event{};
  u64 opens = 0;
  for (ssize_t at = 0; at < got; at += sizeof event + event.len) {
    std::memcpy(&event, &events[at], sizeof event);
    take_event(event.wd, event.mask, event.len == 0 ? "" : &events[at + sizeof event]);
    opens += (event.mask & IN_OPEN) != 0 ? 1 : 0;
  }
  return opens;
}

std::vector<WatchedTree::StableName> WatchedTree::take_stable_names(std::set<int>* watches) const {
  std::vector<StableName> names;
  for (const int watch : std::exchange(*watches, {}))
    if (const auto paths = paths_.find(watch); paths != paths_.end())
      for (const std::string& path : paths->second)
        if (is_stable(path)) names.emplace_back(watch, path);
  return names;
}

void WatchedTree::drop_opened_directories() {
  for (const auto& [watch, path] : take_stable_names(&opened_)) drop(directory_of(path));
}

// Our own opens raise events too, which cannot be told from others. Whoever has opened a file before those are read is
// found by the lease, or has closed it before the events are read once more.
void WatchedTree::look_for_writers(std::span<const StableName> names) {
  constexpr size_t kMostOpen = 128;
  while (!names.empty()) {
    std::vector<Fd> files;
    // All names of a file are taken together, because one of them may lead to another file by now.
    for (size_t i = 0; i < names.size() && (i < kMostOpen || names[i].first == names[i - 1].first); ++i)
      files.push_back(open_quietly(names[i].second));
    read_events();
    for (size_t i = 0; i < files.size(); ++i) {
      opened_.erase(names[i].first);
      if (probe_for_writers(files[i].get()) != 0) drop(names[i].second);
    }
    names = names.subspan(files.size());
    files.clear();
    read_events();
  }
}

void WatchedTree::compare(const std::string& path) {
  if (entries_.contains(path)) look_for_unreported_change(path);
}

void WatchedTree::note_fetch(const std::string& path, u64 bytes) {
  constexpr u64 kBytesPerComparison = 1 << 10;
  if (const auto found = polled_.find(path); found != polled_.end()) found->second += bytes / kBytesPerComparison;
}

// Each answer to any host pays for all of these, and nobody tells when a file is no longer used. So one is dropped when
// it has cost about as much as sending it again would.
void WatchedTree::compare_polled() {
  constexpr size_t kFew = 64;  // These cost little, and are kept.
  const auto leads_further = [&](const std::string& path) {
    const auto below = entries_.at(path).is_directory() ? entries_.lower_bound(path + '/') : entries_.end();
    return below != entries_.end() && below->first.starts_with(path + '/');
  };
  for (auto next = polled_.begin(); next != polled_.end();) {
    const std::string path = next->first;
    const bool is_spent = polled_.size() > kFew && !leads_further(path) && next->second-- == 0;
    is_spent ? drop(path) : compare(path);
    next = polled_.upper_bound(path);
  }
}

NameMessage WatchedTree::take_changes() {
  constexpr int kMostRounds = 8;
  read_events();
  for (int round = 0; round < kMostRounds && !opened_.empty(); ++round) look_for_writers(take_stable_names(&opened_));
  for (const auto& [watch, path] : take_stable_names(&opened_)) drop(path);
  for (const auto& [watch, path] : take_stable_names(&used_))
    if (!polled_.contains(path)) compare(path);
  compare_polled();
  pollfd mounts{mounts_.get(), POLLPRI, 0};
  if (poll(&mounts, 1, 0) == 0 && !must_reset_) return std::exchange(changes_, {});
  reset();
  return {{Kind::dropped, "/"}};
}

}  // namespace omig::host
