// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/protected_parts.h"

#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

#include <ranges>

#include "homed/host/memory/advice.h"
#include "homed/host/ptrace/trace.h"
#include "lib/image/layout.h"
#include "lib/os/proc.h"

namespace omig::host {
namespace {

// On such a node even a reserve that is writable for a moment could make others' allocations fail.
bool never_overcommits() {
  static const bool is_strict = read_file("/proc/sys/vm/overcommit_memory").starts_with('2');
  return is_strict;
}

// Without their guards, threads' stacks would each have room for a huge page. A guest has its host's setting.
void forbid_huge_pages(bool is_forbidden, std::vector<BatchOp>* ops) {
  if (prctl(PR_GET_THP_DISABLE, 0, 0, 0, 0) == 0)
    ops->push_back(op(SYS_prctl, PR_SET_THP_DISABLE, is_forbidden ? 1 : 0, 0, 0, 0, 0, true));
}

}  // namespace

ProtectedParts::ProtectedParts(std::span<const image::Vma> vmas, const Ranges& inherited) {
  const auto are_joined = never_overcommits() ? image::are_mapped_together : image::may_be_parts_of_one;
  for (const auto neighbours : vmas | std::views::chunk_by(are_joined)) {
    for (const image::Vma& vma : neighbours) {
      if (neighbours.size() == 1 || (vma.prot & PROT_WRITE) != 0) continue;
      parts_.push_back(vma);
      if (const Range range(vma.start, vma.end); contains(inherited, range)) inherited_ += range;
    }
  }
}

// If the kernel refuses one, its pages are written through /proc.
void ProtectedParts::unprotect(std::vector<BatchOp>* ops) const {
  if (!parts_.empty()) forbid_huge_pages(true, ops);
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
    add_advice(vma, ops);
  }
  if (!parts_.empty()) forbid_huge_pages(false, ops);
}

}  // namespace omig::host
