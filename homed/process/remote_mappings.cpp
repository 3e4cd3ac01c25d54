// SPDX-License-Identifier: Apache-2.0
#include "homed/process/remote_mappings.h"

#include <fmt/format.h>
#include <sys/stat.h>
#include <sys/uio.h>

#include <algorithm>
#include <array>
#include <ctime>
#include <map>

#include "homed/process/named_files.h"
#include "homed/process/proc.h"
#include "lib/os/regular_file.h"
#include "lib/os/writers.h"
#include "lib/wire/access.h"
#include "preload/engine/head.h"

namespace omig {
namespace {

enum class Treatment {
  copy,      // The guest goes home when the file changes.
  own,       // It is a segment if nobody else uses it.
  findable,  // It is the same, but others may come by at any time and find the outdated bytes.
  remote,
};

bool has_writer(pid_t pid, const SharedMapping& mapping) {
  const Fd file = open_regular_file(proc_file(pid, "root") + mapping.path, O_NONBLOCK);
  return file && probe_for_writers(file.get()) == EAGAIN;
}

// The host must be able to ask for the file by its name.
bool is_settled(pid_t pid, const SharedMapping& mapping) {
  struct stat status{};
  const std::string path = proc_file(pid, "root") + mapping.path;
  if (has_no_name(mapping.path) || stat(path.c_str(), &status) != 0) return false;
  const FileIdentity file{status.st_dev, status.st_ino, name_of_file(mapping.path), true};
  return !has_just_changed(status, time(nullptr)) && descriptors_of(pid, {file}).empty();
}

// `view` is writable if any view of its file is.
Treatment treatment_of(pid_t pid, const SharedMapping& view, const MemoryFiles& memory, bool may_open) {
  if (!view.writable) {
    if (memory.contains(view.path, view.device)) return Treatment::remote;
    if (is_installed_file(view.path)) return Treatment::copy;
    // A store to a page that is still dirty moves no ctime, and vm.dirty_expire_centisecs may keep it so for long.
    return is_settled(pid, view) && !(may_open && has_writer(pid, view)) ? Treatment::copy : Treatment::remote;
  }
  // Python unlinks its semaphores at once. They are there to be shared, so nobody is searched for.
  if (view.path.starts_with("/dev/shm/sem.") || why_named_file(pid, {view})) return Treatment::remote;
  // Even a private segment outlives its users, and anybody can attach it by its id.
  if (view.path.starts_with("/SYSV")) return Treatment::remote;
  return has_no_name(view.path) ? Treatment::own : Treatment::findable;
}

// Device and inode do not tell a System V segment from other memory, so the path is a part of the key.
using FileKey = std::tuple<u64, u64, std::string>;
FileKey key_of(const SharedMapping& mapping) { return {mapping.device, mapping.inode, mapping.path}; }

Expected<std::map<FileKey, Treatment>> treatments_of(pid_t pid, const std::vector<SharedMapping>& mappings,
                                                     bool may_open) {
  std::set<std::pair<u64, u64>> written;
  for (const SharedMapping& mapping : mappings)
    if (mapping.writable) written.emplace(mapping.device, mapping.inode);
  const MemoryFiles memory(pid);
  std::map<FileKey, Treatment> treatments;
  for (SharedMapping view : mappings) {
    if (treatments.contains(key_of(view))) continue;
    view.writable = written.contains({view.device, view.inode});
    const Treatment treatment = treatment_of(pid, view, memory, may_open);
    if (treatment != Treatment::copy && !segment_of(pid, view)) return failure(described(view));
    treatments[key_of(view)] = treatment;
  }
  return treatments;
}

}  // namespace

bool is_installed_file(std::string_view path) {
  constexpr std::array<std::string_view, 6> kFolders{"/usr/", "/lib/",       "/lib64/",
                                                     "/etc/", "/nix/store/", "/var/cache/fontconfig/"};
  return std::ranges::any_of(kFolders, [&](std::string_view folder) { return path.starts_with(folder); });
}

bool may_be_replicated(std::string_view path) {
  return path.starts_with("/SYSV") ||
         (path.starts_with('/') && !has_no_name(path) && !path.starts_with("/dev/shm/sem."));
}

std::string end_of_path(const std::string& path) {
  constexpr size_t kMostBytes = 50;
  return path.size() > kMostBytes ? "..." + path.substr(path.size() - kMostBytes + 3) : path;
}

// A process without an engine is given this release's.
bool can_have_remote_mappings(pid_t pid) {
  EngineHead head{};
  const iovec ours{&head, sizeof head};
  const iovec theirs{reinterpret_cast<void*>(kEngineHeadAddress), sizeof head};
  return process_vm_readv(pid, &ours, 1, &theirs, 1, 0) != sizeof head || (head.abilities & wire::kAbleToAccess) != 0;
}

bool is_return_for_sharing(std::string_view reason) {
  return reason == kNeedsSharedMemory || reason == "it needs shmat";
}

// A fork server stands between a pool and its workers. Perl attaches a segment only for the moment of each read.
bool is_likely_to_share(pid_t pid, bool has_program_shared) {
  const auto does_parent_share = [](const std::optional<ProcStat>& child) {
    return child && read_file(proc_file(child->ppid, "maps")).contains(" /dev/shm/");
  };
  const std::optional<ProcStat> stat = read_stat(pid);
  const std::optional<Anchor> anchor = read_anchor(pid);
  const bool has_shared = anchor && is_return_for_sharing(std::data(anchor->came_home_for));
  return (has_program_shared || has_shared || does_parent_share(stat) ||
          (stat && stat->is_fork && does_parent_share(read_stat(stat->ppid)))) &&
         can_have_remote_mappings(pid);
}

Expected<std::vector<SharedMapping>> choose_remote_mappings(pid_t pid, std::vector<SharedMapping> mappings,
                                                            const ReasonsQuery& query, OtherProcesses others) {
  const auto treatments = treatments_of(pid, mappings, query.may_open);
  if (!treatments) return failure(treatments.error());
  const auto treatment = [&](const SharedMapping& mapping) { return treatments->at(key_of(mapping)); };
  const bool has_remote = std::ranges::count(mappings, Treatment::remote, treatment) != 0;
  const auto may_travel = [&](const SharedMapping& mapping) {
    return treatment(mapping) == Treatment::own || (treatment(mapping) == Treatment::findable && !has_remote);
  };
  std::vector<SharedMapping> segments;
  std::ranges::copy_if(mappings, std::back_inserter(segments), may_travel);
  bool are_shared = false;
  if (!segments.empty() && !query.leave_others) {
    if (others == OtherProcesses::hidden)
      return failure(ErrorCode::needs_root, "only root can see who shares its memory");
    are_shared = why_shared(pid, segments, query.may_look).has_value();
  }
  std::erase_if(mappings, [&](const SharedMapping& mapping) { return treatment(mapping) == Treatment::copy; });
  for (SharedMapping& mapping : mappings) mapping.remote = are_shared || !may_travel(mapping);
  return mappings;
}

}  // namespace omig
