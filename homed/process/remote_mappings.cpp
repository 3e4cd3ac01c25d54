// SPDX-License-Identifier: Apache-2.0
#include "homed/process/remote_mappings.h"

#include <sys/stat.h>
#include <sys/uio.h>

#include <algorithm>
#include <array>
#include <ctime>
#include <map>

#include "homed/process/named_files.h"
#include "homed/process/proc.h"
#include "lib/wire/access.h"
#include "preload/engine/head.h"

namespace omig {
namespace {

enum class Treatment {
  installed,  // It is copied.
  settled,    // It is copied, unless the process talks to others through memory, as a database's reader does.
  own,        // It is a segment if nobody else uses it.
  findable,   // It is the same, but others may come by at any time and find the outdated bytes.
  remote,
};

bool may_be_written_soon(pid_t pid, const SharedMapping& mapping) {
  struct stat status {};
  if (stat((proc_file(pid, "root") + mapping.path).c_str(), &status) != 0) return false;
  const FileIdentity file{status.st_dev, status.st_ino, name_of_file(mapping.path), true};
  return has_just_changed(status) || !descriptors_of(pid, {file}).empty();
}

// `view` is writable if any view of its file is.
Treatment treatment_of(pid_t pid, const SharedMapping& view, const MemoryFiles& memory) {
  if (!view.writable) {
    if (memory.contains(view.path, view.device)) return Treatment::remote;
    if (is_installed_file(view.path)) return Treatment::installed;
    return may_be_written_soon(pid, view) ? Treatment::remote : Treatment::settled;
  }
  // Python unlinks its semaphores at once. They are there to be shared, so nobody is searched for.
  if (view.path.starts_with("/dev/shm/sem.") || why_named_file(pid, {view})) return Treatment::remote;
  if (view.path.starts_with("/SYSV"))
    return view.path.starts_with("/SYSV00000000") ? Treatment::findable : Treatment::remote;
  return has_no_name(view.path) ? Treatment::own : Treatment::findable;
}

// Device and inode do not tell a System V segment from other memory, so the path is a part of the key.
using FileKey = std::tuple<u64, u64, std::string>;
FileKey key_of(const SharedMapping& mapping) { return {mapping.device, mapping.inode, mapping.path}; }

Expected<std::map<FileKey, Treatment>> treatments_of(pid_t pid, const std::vector<SharedMapping>& mappings) {
  std::set<std::pair<u64, u64>> written;
  for (const SharedMapping& mapping : mappings)
    if (mapping.writable) written.emplace(mapping.device, mapping.inode);
  const MemoryFiles memory(pid);
  std::map<FileKey, Treatment> treatments;
  for (SharedMapping view : mappings) {
    if (treatments.contains(key_of(view))) continue;
    view.writable = written.contains({view.device, view.inode});
    Treatment treatment = treatment_of(pid, view, memory);
    if (treatment != Treatment::installed && !segment_of(pid, view)) {
      if (treatment != Treatment::settled) return failure(described(view));
      treatment = Treatment::installed;
    }
    treatments[key_of(view)] = treatment;
  }
  return treatments;
}

}  // namespace

bool is_installed_file(std::string_view path) {
  constexpr std::array<std::string_view, 6> kFolders{"/usr/", "/lib/",       "/lib64/",
                                                     "/etc/", "/var/cache/", "/nix/store/"};
  return std::ranges::any_of(kFolders, [&](std::string_view folder) { return path.starts_with(folder); });
}

bool has_just_changed(const struct stat& status) {
  constexpr time_t kSettledAfterS = 60;
  return time(nullptr) - status.st_mtime < kSettledAfterS;
}

// A process without an engine is given this release's.
bool can_have_remote_mappings(pid_t pid) {
  EngineHead head{};
  const iovec ours{&head, sizeof head};
  const iovec theirs{reinterpret_cast<void*>(kEngineHeadAddress), sizeof head};
  return process_vm_readv(pid, &ours, 1, &theirs, 1, 0) != sizeof head || (head.abilities & wire::kAbleToAccess) != 0;
}

Expected<std::vector<SharedMapping>> choose_remote_mappings(pid_t pid, std::vector<SharedMapping> mappings,
                                                            const ReasonsQuery& query, OtherProcesses others) {
  const auto treatments = treatments_of(pid, mappings);
  if (!treatments) return failure(treatments.error());
  const auto treatment = [&](const SharedMapping& mapping) { return treatments->at(key_of(mapping)); };
  bool has_remote = std::ranges::count(mappings, Treatment::remote, treatment) != 0;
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
  has_remote = has_remote || are_shared;
  std::erase_if(mappings, [&](const SharedMapping& mapping) {
    return treatment(mapping) == Treatment::installed || (treatment(mapping) == Treatment::settled && !has_remote);
  });
  for (SharedMapping& mapping : mappings) mapping.remote = are_shared || !may_travel(mapping);
  return mappings;
}

}  // namespace omig
