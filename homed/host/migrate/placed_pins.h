// SPDX-License-Identifier: Apache-2.0
// Takes back the pins that a failed return has moved into place. A paged file has no other source for its bytes.
#pragma once

#include <sys/mman.h>
#include <sys/syscall.h>

#include <algorithm>
#include <set>

#include "homed/host/migrate/home_writer.h"
#include "lib/image/layout.h"

namespace omig::host {

// Returns the pins afterwards. A file that has been truncated loses all of its own, because it would refuse the guest's
// pages at the next attempt too.
inline std::vector<image::Pin> set_placed_pins_aside(HomeWriter& home, const image::LayoutPlan& plan,
                                                     std::vector<image::Pin> pins, std::span<const image::File> files) {
  constexpr u64 kPopulateRead = 22;  // MADV_POPULATE_READ fails where a touch would raise SIGBUS.
  std::set<i32> lost;
  for (const image::Edit& edit : plan.edits) {
    const auto placed = std::ranges::find(pins, edit.start, &image::Pin::address);
    if (edit.kind != image::EditKind::map_pin || placed == pins.end() || !image::Pin{edit.from}.aside()) continue;
    const u64 size = files[placed->file].size_bytes;
    const u64 filled = std::min(edit.bytes, size - std::min(size, placed->offset));
    if (home.call(SYS_mprotect, {edit.start, edit.bytes, PROT_READ}) == 0 &&
        home.call(SYS_madvise, {edit.start, edit.bytes, MADV_DONTNEED}) == 0 &&
        (filled == 0 || home.call(SYS_madvise, {page_down(edit.start + filled - 1), kPageSize, kPopulateRead}) == 0) &&
        home.call(SYS_mremap, {edit.start, edit.bytes, edit.bytes, MREMAP_MAYMOVE | MREMAP_FIXED, edit.from}) >= 0)
      pins = image::moved_pin(pins, edit.start, edit.bytes, edit.from);
    else
      lost.insert(placed->file);
  }
  std::erase_if(pins, [&](const image::Pin& pin) { return lost.contains(pin.file); });
  return pins;
}

}  // namespace omig::host
