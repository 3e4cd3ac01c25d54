// SPDX-License-Identifier: Apache-2.0
// Takes back the pins that a failed return has moved into place, and finds where a truncation has made it fail. A paged
// file has no other source for its bytes.
#pragma once

#include <sys/mman.h>
#include <sys/syscall.h>

#include <algorithm>
#include <ranges>
#include <set>

#include "homed/host/memory/pages.h"
#include "homed/host/migrate/home_writer.h"
#include "lib/image/layout.h"

namespace omig::host {

// Returns how much of a file's mapping at home lies before the file's end. Behind it no byte has a place, natively
// either.
inline u64 bytes_before_end(Deputy& home, u64 start, u64 bytes) {
  constexpr u64 kPopulateRead = 22;  // MADV_POPULATE_READ fails where a touch would raise SIGBUS.
  const auto is_there = [&](u64 page) {
    return home.call(SYS_madvise, {start + page * kPageSize, kPageSize, kPopulateRead}) != -EFAULT;
  };
  const auto pages = std::views::iota(u64{0}, bytes / kPageSize);
  return is_there(pages.back()) ? bytes : *std::ranges::partition_point(pages, is_there) * kPageSize;
}

// Returns the parts of the placed pins that lie behind the ends of their files.
inline Ranges behind_ends_of_pins(Deputy& home, const image::LayoutPlan& plan) {
  Ranges behind;
  for (const image::Edit& edit : plan.edits)
    if (edit.kind == image::EditKind::map_pin)
      behind += Range(edit.start + bytes_before_end(home, edit.start, edit.bytes), edit.start + edit.bytes);
  return behind;
}

// Returns the pins afterwards.
inline std::vector<image::Pin> set_placed_pins_aside(HomeWriter& home, const image::LayoutPlan& plan,
                                                     std::vector<image::Pin> pins) {
  std::set<i32> lost;
  for (const image::Edit& edit : plan.edits) {
    const auto placed = std::ranges::find(pins, edit.start, &image::Pin::address);
    if (edit.kind != image::EditKind::map_pin || placed == pins.end() || !image::Pin{edit.from}.aside()) continue;
    if (home.call(SYS_mprotect, {edit.start, edit.bytes, PROT_READ}) == 0 &&
        home.call(SYS_madvise, {edit.start, edit.bytes, MADV_DONTNEED}) == 0 &&
        home.call(SYS_mremap, {edit.start, edit.bytes, edit.bytes, MREMAP_MAYMOVE | MREMAP_FIXED, edit.from}) >= 0)
      pins = image::moved_pin(pins, edit.start, edit.bytes, edit.from);
    else
      lost.insert(placed->file);
  }
  std::erase_if(pins, [&](const image::Pin& pin) { return lost.contains(pin.file); });
  return pins;
}

}  // namespace omig::host
