// SPDX-License-Identifier: Apache-2.0
#include "homed/process/sharing.h"

#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include <algorithm>
#include <climits>
#include <filesystem>
#include <map>
#include <sstream>
#include <tuple>
#include <utility>

#include "homed/process/named_files.h"
#include "homed/process/proc.h"
#include "lib/image/anchor.h"
#include "lib/os/mounts.h"

namespace omig {

namespace {

std::string range_of(const SharedMapping& m) {
  char text[48];
  snprintf(text, sizeof text, "%llx-%llx", static_cast<unsigned long long>(m.start),
           static_cast<unsigned long long>(m.end));
  return text;
}

template <typename Visit>
void for_each_mapping(std::string_view maps, const Visit& visit) {
  while (!maps.empty()) {
    const size_t end = std::min(maps.find('\n'), maps.size());
    if (const auto line = parse_mapping_line(maps.substr(0, end))) visit(*line);
    maps.remove_prefix(std::min(end + 1, maps.size()));
  }
}

// What the process has mapped of a file.
struct Extent {
  u64 bytes = 0;
  bool travels = false;  // as a segment: it can be written
};
using Extents = std::map<std::pair<u64, u64>, Extent>;  // by device and inode: there may be 65,530 mappings

bool maps_any(std::string_view maps, const Extents& extents) {
  bool any = false;
  for_each_mapping(maps, [&](const MappingLine& line) {
    if (any) return;
    const auto extent = extents.find({line.device, line.inode});
    any = extent != extents.end() && (extent->second.travels || (line.shared && line.writable));
  });
  return any;
}

// What a descriptor was opened for shows in the permissions of its link.
bool is_open_to_write(const std::string& link) {
  struct stat st {};
  return lstat(link.c_str(), &st) == 0 && (st.st_mode & S_IWUSR) != 0;
}

}  // namespace

std::string described(const SharedMapping& m) {
  return (m.writable ? "it has the shared writable mapping " : "it has the shared mapping ") + range_of(m) +
         (m.path.empty() ? "" : " " + m.path);
}

bool has_no_name(std::string_view path) {
  return path.ends_with(" (deleted)") || path.starts_with("[anon_shmem") || path.starts_with("/memfd:");
}

MemoryFiles::MemoryFiles(pid_t pid) {
  // Of a system that lives in memory as a whole every library's file would be one.
  for (const Mount& mount : parse_mountinfo(read_file(proc_file(pid, "mountinfo"))))
    if ((mount.type == "tmpfs" || mount.type == "ramfs") && mount.point != "/") devices_.insert(mount.device);
}

bool MemoryFiles::contains(std::string_view path, u64 device) const {
  return path.starts_with("/memfd:") || path.starts_with("/SYSV") || devices_.contains(device);
}

std::string name_of_file(std::string_view path) {
  constexpr std::string_view kDeleted = " (deleted)";
  if (path.ends_with(kDeleted)) path.remove_suffix(kDeleted.size());
  return std::string(path.substr(path.rfind('/') + 1));
}

std::optional<Segment> segment_of(pid_t pid, const SharedMapping& m) {
  if (has_no_name(m.path)) return Segment{{m.device, m.inode, name_of_file(m.path)}, false};
  if (m.path.empty() || m.path[0] != '/') return std::nullopt;
  struct stat st {};
  if (stat((proc_file(pid, "root") + m.path).c_str(), &st) != 0 || !S_ISREG(st.st_mode) || st.st_ino != m.inode)
    return std::nullopt;
  return Segment{{st.st_dev, st.st_ino, name_of_file(m.path)}, true};
}

LivingThread living_thread_of(pid_t pid) {
  constexpr size_t kMostBytes = 64 << 20;
  std::optional<std::string> maps = read_text_file(proc_file(pid, "maps"), kMostBytes);
  if (maps && !maps->empty()) return {pid, std::move(maps)};
  const std::optional<ProcStat> stat = read_stat(pid);
  if (!stat || stat->living_tid == 0) return {pid, std::move(maps)};
  return {stat->living_tid, read_text_file(proc_file(stat->living_tid, "maps"), kMostBytes)};
}

std::vector<i32> descriptors_of(pid_t pid, const std::vector<FileIdentity>& files) {
  std::vector<i32> found;
  const std::string directory = proc_file(pid, "fd");
  for (const pid_t fd : list_numbers(directory)) {
    const std::string link = directory + "/" + std::to_string(fd);
    char target[PATH_MAX];
    const ssize_t length = readlink(link.c_str(), target, sizeof target);
    const bool is_too_deep = length < 0 && errno == ENAMETOOLONG;
    if (length <= 0 && !is_too_deep) continue;
    const std::string name = is_too_deep ? "" : name_of_file(as_in_maps({target, static_cast<size_t>(length)}));
    struct stat st {};
    const bool refers = std::ranges::any_of(files, [&](const FileIdentity& f) {
      return (is_too_deep || f.name == name) && stat(link.c_str(), &st) == 0 && f.device == st.st_dev &&
             f.inode == st.st_ino && (!f.only_read || is_open_to_write(link));
    });
    if (refers) found.push_back(fd);
  }
  return found;
}

// Returns true too if the search fails, or if there are too many names.
static bool has_name_in_dev_shm(pid_t pid, u64 inode) {
  namespace fs = std::filesystem;
  constexpr int kMostNames = 4'096;
  std::error_code error;
  fs::recursive_directory_iterator entry(proc_file(pid, "root") + "/dev/shm",
                                         fs::directory_options::skip_permission_denied, error);
  for (int count = 0; !error && entry != fs::end(entry); entry.increment(error)) {
    struct stat st{};
    if (++count > kMostNames || (lstat(entry->path().c_str(), &st) == 0 && st.st_ino == inode)) return true;
  }
  return error.value() != 0;
}

// glibc makes a named semaphore under another name, and maps it by that: to its maker it looks as if it had none.
bool is_named_semaphore(pid_t pid, const SharedMapping& m) {
  return m.path.starts_with("/dev/shm/sem.") && (!has_no_name(m.path) || has_name_in_dev_shm(pid, m.inode));
}

bool is_jvm_counters(pid_t pid, std::string_view path) {
  const size_t slash = path.rfind('/');
  return slash != std::string_view::npos && name_of_file(path.substr(0, slash)).starts_with("hsperfdata_") &&
         path.substr(slash + 1) == std::to_string(pid);
}

// A file that was mapped by a name which is gone may have another: a hard link, or one given later by linkat(2). Root
// can ask the mapping itself. Others can ask a descriptor that the process still has, or search a small file system.
bool has_another_name(pid_t pid, const SharedMapping& m) {
  if (m.path.starts_with("/memfd:") || m.path.starts_with("/SYSV") || m.path.starts_with("/dev/zero")) return false;
  struct stat st {};
  if (stat((proc_file(pid, "map_files/") + range_of(m)).c_str(), &st) == 0) return st.st_nlink > 0;
  for (const i32 fd : descriptors_of(pid, {{m.device, m.inode, name_of_file(m.path)}}))
    if (stat((proc_file(pid, "fd/") + std::to_string(fd)).c_str(), &st) == 0) return st.st_nlink > 0;
  return !m.path.starts_with("/dev/shm/") || has_name_in_dev_shm(pid, m.inode);
}

std::optional<std::string> why_named_file(pid_t pid, const std::vector<SharedMapping>& mappings) {
  std::set<std::pair<u64, u64>> asked;
  for (const SharedMapping& m : mappings) {
    if (!m.writable || !m.path.starts_with('/') || !asked.emplace(m.device, m.inode).second) continue;
    if (is_named_semaphore(pid, m)) return "it maps a semaphore that others can open";
    if (has_no_name(m.path) ? has_another_name(pid, m) : !is_jvm_counters(pid, m.path))
      return "it has a shared writable mapping of " + m.path + ", a file that other programs can open";
  }
  return std::nullopt;
}

// The kernel counts who has attached a segment of System V, also those that we may not look at (an X server): more than
// there are views of it here. Its number is the mapping's inode.
bool is_attached_elsewhere(const SharedMapping& m, const std::vector<SharedMapping>& mappings) {
  const auto ours = std::ranges::count_if(
      mappings, [&](const SharedMapping& each) { return each.path == m.path && each.inode == m.inode; });
  std::istringstream table(read_text_file("/proc/sysvipc/shm", 16 << 20).value_or(""));
  std::string line;
  std::getline(table, line);  // its names
  while (std::getline(table, line)) {
    std::istringstream columns(line);
    i64 key = 0, id = 0, permissions = 0, bytes = 0, creator = 0, last = 0, attached = 0;
    if (columns >> key >> id >> permissions >> bytes >> creator >> last >> attached && static_cast<u64>(id) == m.inode)
      return attached > ours;
  }
  return false;
}

std::optional<pid_t> find_hidden_user(const std::vector<pid_t>& hidden, const std::vector<pid_t>& users) {
  if (hidden.empty()) return std::nullopt;
  std::set<std::optional<std::string>> names;
  std::set<pid_t> descendants;
  for (const pid_t user : users) {
    names.insert(read_text_file(proc_file(user, "comm")));
    any_in_subtree(user, [&](pid_t each) {
      descendants.insert(each);
      return false;
    });
  }
  for (const pid_t each : hidden)
    if (const auto name = read_text_file(proc_file(each, "comm"));
        name && (names.contains(name) || descendants.contains(each)))
      return each;
  return std::nullopt;
}

std::optional<std::string> why_shared(pid_t pid, const std::vector<SharedMapping>& mappings, const MayLook& may_look) {
  std::vector<FileIdentity> files;
  std::set<std::tuple<u64, u64, std::string_view, bool>> views;  // each is asked for once
  Extents extents;
  for (const SharedMapping& m : mappings) {
    Extent& extent = extents[{m.device, m.inode}];
    extent.bytes = std::max(extent.bytes, m.offset + m.end - m.start);
    extent.travels = extent.travels || m.writable;
    if (!views.emplace(m.device, m.inode, m.path, m.writable).second) continue;
    if (m.path.starts_with("/SYSV") && !m.path.starts_with("/SYSV00000000"))
      return "it has shared memory that others can attach: " + m.path;
    if (is_named_semaphore(pid, m)) return "it maps a semaphore that others can open";
    const auto segment = segment_of(pid, m);
    if (!segment) return described(m);
    files.push_back(segment->file);
    files.back().only_read = !m.writable;
  }
  u64 total = 0;
  for (const auto& [file, extent] : extents) total += extent.travels ? extent.bytes : 0;
  if (total > kMostSegmentBytes)
    return "its shared memory of " + std::to_string(total >> 20) + " MiB is too large to move";
  const auto shared_with = [](pid_t other) { return "it has shared memory with process " + std::to_string(other); };
  std::vector<pid_t> hidden;
  for (const pid_t other : list_pids()) {
    if (other == pid) continue;
    const bool may = !may_look || may_look(other);
    const auto [thread, maps] = may ? living_thread_of(other) : LivingThread();
    if (!maps) hidden.push_back(other);
    if (maps && (maps_any(*maps, extents) || !descriptors_of(thread, files).empty())) return shared_with(other);
  }
  if (const auto other = find_hidden_user(hidden, {pid})) return shared_with(*other);
  std::set<u64> asked;  // who could not be looked at counts as well
  for (const SharedMapping& m : mappings)
    if (m.path.starts_with("/SYSV") && asked.insert(m.inode).second && is_attached_elsewhere(m, mappings))
      return "it has shared memory with another process";
  return std::nullopt;
}

namespace {

// A process that has left with remote mappings has taken along nothing that others could reach.
std::vector<SharedMapping> shareable_mappings(pid_t pid) {
  if (const auto anchor = read_anchor(pid); anchor && anchor->remote_use != RemoteUse::none) return {};
  const auto maps = read_text_file(proc_file(pid, "maps"), 64 << 20);
  const MemoryFiles memory(pid);
  std::vector<SharedMapping> reachable;
  for_each_mapping(maps.value_or(""), [&](const MappingLine& m) {
    const bool engines = m.start >= kEngineBase && m.start < kEngineEnd;
    if (!m.shared || engines || !m.path.starts_with('/')) return;
    SharedMapping mapping{m.start, m.end, m.offset, m.device, m.inode, std::string(m.path), m.writable};
    const bool named = !has_no_name(m.path) || m.path.starts_with("/SYSV") || is_named_semaphore(pid, mapping);
    if (named && (m.writable || memory.contains(m.path, m.device))) reachable.push_back(std::move(mapping));
  });
  return reachable;
}

}  // namespace

bool has_shareable_mappings(pid_t pid) { return !shareable_mappings(pid).empty(); }

std::optional<std::string> why_shared_by_now(pid_t pid, const MayLook& may_look) {
  const std::vector<SharedMapping> reachable = shareable_mappings(pid);
  if (reachable.empty()) return std::nullopt;
  if (auto reason = why_named_file(pid, reachable)) return reason;  // It left under a release that allowed this.
  return why_shared(pid, reachable, may_look);
}

}  // namespace omig
