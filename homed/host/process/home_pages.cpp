// SPDX-License-Identifier: Apache-2.0
#include "homed/host/process/home_pages.h"

#include <sys/mman.h>
#include <sys/syscall.h>

namespace omig::host {

Ranges private_memory_at_home(const Guest& guest) {
  const u64 keep_from = page_down(guest.header.mm.arg_start);
  Ranges ranges;
  for (const image::Vma& vma : guest.home_memory.vmas) {
    const bool is_memory = vma.kind == image::VmaKind::anonymous || vma.kind == image::VmaKind::file;
    if (is_memory && (vma.flags & (image::kSharedReadOnly | image::kSegment)) == 0)
      ranges += Range(vma.start, vma.start <= keep_from && keep_from < vma.end ? keep_from : vma.end);
  }
  return ranges;
}

Ranges worth_keeping(const Guest& guest) { return notable(guest.home_memory.vmas) & private_memory_at_home(guest); }

void advise_at_home(DeputyLink& deputy, const Ranges& ranges, int advice) {
  std::vector<syscalls::Bytes> calls;
  for (const Range& range : ranges) {
    const std::array<Argument, 3> arguments{range.lower(), range.upper() - range.lower(), advice};
    calls.push_back(encode_call(SYS_madvise, arguments, 0, wire::kCallUnanswered));
  }
  deputy.send_calls(calls);
}

// The relay forwards signals between the pieces. A freeze waits for its answer, and so for the last of them.
void keep_at_home(Guest& guest, DeputyLink& deputy, const Ranges& ranges) {
  constexpr u64 kLeastPiece = 32 << 20;
  constexpr u64 kMostPieces = 256;  // Programs reserve terabytes of addresses.
  const u64 piece = std::max(kLeastPiece, page_up(boost::icl::length(ranges) / kMostPieces));
  Ranges refused;
  for (const Range& range : ranges) {
    for (u64 at = range.lower(); at < range.upper(); at += piece) {
      const u64 bytes = std::min(piece, range.upper() - at);
      const wire::Call call{.nr = SYS_madvise, .args = {at, bytes, MADV_FREE}};
      if (!guest.signal_port->link().update_home(wire::Type::call, bytes_of(call))) refused += Range(at, at + bytes);
    }
  }
  advise_at_home(deputy, refused, MADV_FREE);
}

void drop_kept_pages(Guest& guest, DeputyLink& deputy) {
  auto kept = HomeMemory::Pages::kept;
  if (guest.home_memory.pages.compare_exchange_strong(kept, HomeMemory::Pages::none))
    advise_at_home(deputy, worth_keeping(guest), MADV_DONTNEED);
}

}  // namespace omig::host
