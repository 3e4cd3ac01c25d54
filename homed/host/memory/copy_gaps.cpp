// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/copy_gaps.h"

#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/memory/advice.h"

namespace omig::host {

const Ranges& CopyGaps::affected_by(u32 nr) const { return nr == SYS_mremap ? mappings_ : gaps_; }

AddressFilter CopyGaps::filter(u32 nr) const {
  AddressFilter addresses;
  for (const Range& range : affected_by(nr)) addresses.add(range.lower(), range.upper());
  addresses.coarsen();
  return addresses;
}

bool CopyGaps::traps(u32 nr, const std::array<u64, 6>& args) const {
  return (nr == SYS_mremap || (nr == SYS_madvise && static_cast<u32>(args[2]) == MADV_DONTNEED)) &&
         filter(nr).traps({nr, 0, 1}, args);
}

// The ordinary filter traps every other advice that discards pages.
std::vector<sock_filter> CopyGaps::program() const {
  using namespace bpf;
  if (mappings_.empty()) return {};
  std::vector<sock_filter> program = prologue(), discard{load_number()};
  filter(SYS_mremap).append_check({SYS_mremap, 0, 1}, &program);
  if (gaps_.empty()) return program;
  filter(SYS_madvise).append_check({SYS_madvise, 0, 1}, &discard);
  program.insert(program.end(), {jump(BPF_JEQ, SYS_madvise, 0, discard.size() + 2), load_word(offset_of_argument(2)),
                                 jump(BPF_JEQ, MADV_DONTNEED, 0, discard.size())});
  program.insert(program.end(), discard.begin(), discard.end());
  return program;
}

// A filter cannot follow pages that mremap has moved.
bool CopyGaps::may_be_uncovered_by(u32 nr, const std::array<u64, 6>& args) const {
  constexpr u32 kDontNeedLocked = 24;
  const auto advice = static_cast<u32>(args[2]);
  const bool discards = advice == MADV_DONTNEED || advice == kDontNeedLocked || advice == kMadvGuardInstall;
  const bool extends_or_moves = args[2] > args[1] || (args[3] & ~u64{MREMAP_MAYMOVE}) != 0;
  return (nr == SYS_mremap ? extends_or_moves : nr == SYS_madvise && discards) && args[0] < args[0] + args[1] &&
         intersects(affected_by(nr), Range(args[0], args[0] + args[1]));
}

}  // namespace omig::host
