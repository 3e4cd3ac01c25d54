// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/protected_parts.h"

#include <sys/mman.h>
#include <sys/syscall.h>

#include "homed/host/memory/advice.h"
#include "homed/host/ptrace/trace.h"
#include "lib/image/layout.h"

namespace omig::host {

ProtectedParts::ProtectedParts(std::span<const image::Vma> vmas, const Ranges& inherited) {
  for (size_t i = 0; i < vmas.size(); ++i) {
    const image::Vma& vma = vmas[i];
    const bool is_part = (i > 0 && image::may_be_parts_of_one(vmas[i - 1], vma)) ||
                         (i + 1 < vmas.size() && image::may_be_parts_of_one(vma, vmas[i + 1]));
    if (!is_part || (vma.prot & PROT_WRITE) != 0) continue;
    parts_.push_back(vma);
    if (const Range range(vma.start, vma.end); contains(inherited, range)) inherited_ += range;
  }
}

// A node that never overcommits may refuse a large reserve, whose pages are then written through /proc.
void ProtectedParts::unprotect(std::vector<BatchOp>* ops) const {
  for (const Range& range : inherited_) ops->push_back(op(SYS_madvise, range.lower(), length(range), MADV_DONTNEED));
  for (const image::Vma& vma : parts_)
    ops->push_back(op(SYS_mprotect, vma.start, vma.bytes(), PROT_READ | PROT_WRITE, 0, 0, 0, true));
}

void ProtectedParts::note_pages(Range pages) {
  if (!parts_.empty()) written_.add(written_.end(), pages);
}

void ProtectedParts::protect(std::vector<BatchOp>* ops) const {
  for (const image::Vma& vma : parts_) {
    if (intersects(written_, Range(vma.start, vma.end)) || contains(inherited_, vma.start)) {
      ops->push_back(op(SYS_mprotect, vma.start, vma.bytes(), vma.prot));
      continue;
    }
    // After an mprotect, a reserve would go on counting as committed memory.
    const u64 flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED | reservation_of(vma.bytes());
    ops->push_back(op(SYS_mmap, vma.start, vma.bytes(), vma.prot, flags, ~0ULL, 0));
    for (const Advice& advice : kAdvices)
      if ((vma.flags & advice.flag) != 0) ops->push_back(op(SYS_madvise, vma.start, vma.bytes(), advice.on));
  }
}

}  // namespace omig::host
