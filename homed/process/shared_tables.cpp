// SPDX-License-Identifier: Apache-2.0
// clone can give two processes one address space, descriptor table or working directory, and two threads different
// ones. A move takes the memory away, and the host keeps one copy of each table for the process.
#include <fmt/format.h>
#include <linux/kcmp.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>

#include "homed/process/movable.h"
#include "lib/os/proc.h"

namespace omig {
namespace {

// Returns 0 if both have the same, and -1 if that cannot be found out.
long compare(pid_t one, pid_t other, kcmp_type what) { return syscall(SYS_kcmp, one, other, what, 0, 0); }

Expected<> check_apart(pid_t pid, pid_t other) {
  if (compare(pid, other, KCMP_VM) == 0)
    return failure(ErrorCode::in_vfork,
                   fmt::format("it shares all its memory with process {} (vfork or CLONE_VM)", other));
  if (compare(pid, other, KCMP_FILES) == 0 || compare(pid, other, KCMP_FS) == 0)
    return failure(fmt::format("it shares its descriptors or its working directory with process {} (clone)", other));
  return {};
}

// A container's filter may refuse kcmp. A thread in vfork is always in an uninterruptible sleep.
bool may_be_unseen_vfork(pid_t pid, pid_t parent) {
  const auto own = compare(pid, pid, KCMP_VM) != 0 ? read_stat(pid) : std::nullopt;
  return own && own->is_fork && std::ranges::any_of(list_tids(parent), [&](pid_t tid) {
           const auto stat = read_thread_stat(parent, tid);
           return stat && stat->state == 'D';
         });
}

}  // namespace

Expected<> check_shared_tables(pid_t pid, pid_t parent, bool is_frozen) {
  if (may_be_unseen_vfork(pid, parent)) return failure(ErrorCode::in_vfork, "its parent may be in vfork, try again");
  if (auto apart = check_apart(pid, parent); !apart || !is_frozen) return apart;
  for (const pid_t tid : list_tids(pid)) {
    const bool differs = tid != pid && (compare(pid, tid, KCMP_FILES) > 0 || compare(pid, tid, KCMP_FS) > 0);
    if (const auto stat = differs ? read_thread_stat(pid, tid) : std::nullopt; stat && !stat->exiting)
      return failure(fmt::format("its thread {} has descriptors or a working directory of its own (unshare)", tid));
    for (const pid_t child : list_children(pid, tid))
      if (auto apart = check_apart(pid, child); !apart) return failure(apart.error().message);  // It is no vfork.
  }
  return {};
}

}  // namespace omig
