// SPDX-License-Identifier: Apache-2.0
// What the deputy has found in a file that no watch covers: parts of its bytes, and its end. Both follow the guest's
// own writes.
#pragma once

#include <span>
#include <string>

#include "homed/host/files/news.h"
#include "lib/wire/pages.h"

namespace omig::host {

struct ReadWindow {
  // Only windows of whole blocks can be renewed.
  static constexpr u64 kBlockBytes = wire::FileDigestRequest::kBlockBytes;
  static constexpr u32 kMostBlocks = wire::FileDigestRequest::kMostBlocks;  // This is for each file.

  u64 start = 0, length = 0;
  std::string bytes;  // With fewer than `length`, the file ends here or before.
  Observation seen;
  bool is_reused = false;  // The guest has come back to it.
  u32 descents = 0;        // So many windows in a row have begun just before the last.

  bool covers(u64 at) const { return at - start < length; }
  bool has_end_of_file() const { return bytes.size() < length; }
  std::string_view part(u64 at, u64 count) const {
    return std::string_view(bytes).substr(std::min(at - start, bytes.size()), count);
  }

  void shorten_to(u64 most) {
    length = std::min(length, most);
    bytes.resize(std::min<u64>(bytes.size(), length));
  }
  // Follows a write to any part of the file.
  void apply(u64 at, std::span<const u8> written) {
    const u64 from = std::max(at, start), to = std::min(at + written.size(), start + length);
    if (to > start + bytes.size()) bytes.resize(to - start);
    if (from < to) std::ranges::copy(written.subspan(from - at, to - from), bytes.data() + (from - start));
  }
};

struct FileEnd {
  u64 at = 0;
  Observation seen;
};

}  // namespace omig::host
