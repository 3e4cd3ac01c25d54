// SPDX-License-Identifier: Apache-2.0
// A program runs on between the offer of its files and its freeze, and may map others meanwhile.
#pragma once

#include <utility>

#include "homed/host/memory/segments.h"
#include "homed/host/memory/source.h"
#include "homed/host/migrate/depart.h"

namespace omig::host {

// Returns the frozen program's mappings as the target can rebuild them from the files that it was offered.
inline Expected<Mappings> fit_to_offer(Mappings now, const FileCatalogue& files, std::span<const image::File> offered,
                                       Attempt attempt, bool is_for_load) {
  if (now.refusal) return failure(*now.refusal);
  const std::vector<bool> same = files.same_as(offered);
  const auto holds = [&](const image::Vma& vma) { return vma.file < 0 || same[static_cast<size_t>(vma.file)]; };
  const auto has_changed = [&](const image::Vma& vma) {
    return !holds(vma) && std::cmp_less(vma.file, offered.size());
  };
  const auto is_of_grown_segment = [&](const image::Vma& vma) { return is_writable_view(vma) && has_changed(vma); };
  // Its next mapping would bring it back, so another attempt would be in vain.
  if (is_for_load && std::ranges::any_of(now.vmas, is_of_grown_segment))
    return failure(ErrorCode::busy, "busy: it keeps mapping shared memory, try again");
  for (image::Vma& vma : now.vmas) {
    if (holds(vma)) continue;
    if (attempt != Attempt::last || (vma.flags & image::kSegment) != 0)
      return has_changed(vma)
                 ? failure(ErrorCode::file_changed, "busy: a file that it maps has just changed, try again")
                 : failure(ErrorCode::mappings_changed, "busy: it has just mapped a file, try again");
    vma.kind = image::VmaKind::anonymous, vma.file = -1, vma.offset = 0;
    vma.flags |= image::kFileAtHome;
  }
  return now;
}

}  // namespace omig::host
