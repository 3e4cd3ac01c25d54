// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/copy_gaps.h"

#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/memory/advice.h"

namespace omig::host {

AddressFilter CopyGaps::filter() const {
  AddressFilter addresses;
  for (const Range& gap : gaps_) addresses.add(gap.lower(), gap.upper());
  addresses.coarsen();
  return addresses;
}

bool CopyGaps::traps(u32 nr, const std::array<u64, 6>& args) const {
  return (nr == SYS_mremap || (nr == SYS_madvise && static_cast<u32>(args[2]) == MADV_DONTNEED)) &&
         filter().traps({nr, 0, 1}, args);
}

// The ordinary filter traps every other advice that discards pages.
std::vector<sock_filter> CopyGaps::program() const {
  using namespace bpf;
  if (gaps_.empty()) return {};
  const AddressFilter addresses = filter();
  std::vector<sock_filter> program = prologue(), discard{load_number()};
  addresses.append_check({SYS_mremap, 0, 1}, &program);
  addresses.append_check({SYS_madvise, 0, 1}, &discard);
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
  return (nr == SYS_mremap || (nr == SYS_madvise && discards)) && args[0] < args[0] + args[1] &&
         intersects(gaps_, Range(args[0], args[0] + args[1]));
}

}  // namespace omig::host
