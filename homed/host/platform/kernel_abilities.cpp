// SPDX-License-Identifier: Apache-2.0
#include "homed/host/platform/kernel_abilities.h"

#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>

#include "homed/host/memory/advice.h"

namespace omig::host {
namespace {

constexpr int kDroppableType = 8;

bool can_map_droppable() {
  void* const page = mmap(nullptr, kPageSize, PROT_NONE, kDroppableType | MAP_ANONYMOUS, -1, 0);
  return page != MAP_FAILED && munmap(page, kPageSize) == 0;
}

u32 ability_needed_by(u64 nr, const std::array<u64, 6>& args) {
  const auto advice = static_cast<u32>(args[2]);
  switch (nr) {
    case kSysFutexWake:
    case kSysFutexWait:
    case kSysFutexRequeue: return kKernelFutex2;
    case SYS_madvise: return advice == kMadvGuardInstall || advice == kMadvGuardRemove ? kKernelGuardRegions : 0;
    case SYS_mmap:
      return (args[3] & (MAP_TYPE | MAP_ANONYMOUS)) == (kDroppableType | MAP_ANONYMOUS) ? kKernelDroppable : 0;
    case SYS_prctl: return args[0] == PR_SET_VMA ? kKernelMappingNames : 0;
    default: return 0;
  }
}

}  // namespace

u32 own_kernel_abilities() {
  static const u32 abilities = [] {
    u32 found = 0;
    if (syscall(kSysFutexWake, nullptr, 0, 0, ~0U) != 0 && errno == EINVAL) found |= kKernelFutex2;
    if (madvise(nullptr, 0, kMadvGuardInstall) == 0 && std::getenv("OMIG_NO_GUARD_REGIONS") == nullptr)
      found |= kKernelGuardRegions;
    if (can_map_droppable()) found |= kKernelDroppable;
    if (prctl(PR_SET_VMA, PR_SET_VMA_ANON_NAME, 0, 0, 0) == 0) found |= kKernelMappingNames;
    return found;
  }();
  return abilities;
}

std::optional<UnlikeCall> unlike_call(u32 home_abilities, u32 abilities_here, u64 nr, const std::array<u64, 6>& args) {
  const u32 needed = ability_needed_by(nr, args) & (home_abilities ^ abilities_here);
  if (needed == 0) return std::nullopt;
  if ((home_abilities & needed) == 0) return UnlikeCall{needed == kKernelFutex2 ? -ENOSYS : -EINVAL};
  // Allocators name every mapping, and no move carries the names.
  return needed == kKernelMappingNames ? UnlikeCall{0} : UnlikeCall{};
}

}  // namespace omig::host
