// SPDX-License-Identifier: Apache-2.0
// A part of a file that no watch covers, as the deputy has read it.
#pragma once

#include <span>
#include <string>

#include "homed/host/files/news.h"

namespace omig::host {

struct ReadWindow {
  u64 start = 0, length = 0;
  std::string bytes;  // With fewer than `length`, the file ends here or before.
  Observation seen;
  bool is_reused = false;  // The guest has come back to it.

  bool covers(u64 at, u64 count) const {
    return at - start <= length && (bytes.size() < length || at + count <= start + length);
  }

  // Follows a write to any part of the file.
  void apply(u64 at, std::span<const u8> written) {
    const u64 from = std::max(at, start), to = std::min(at + written.size(), start + length);
    if (to > start + bytes.size()) bytes.resize(to - start);
    if (from < to) std::ranges::copy(written.subspan(from - at, to - from), bytes.data() + (from - start));
  }
};

}  // namespace omig::host
