// SPDX-License-Identifier: Apache-2.0
// Finds runs among the blocks that one guest reads, where no descriptor's offset shows them: it may map a file, skip
// parts of it, read it backwards, or read several parts by turns. The cache is locked for all methods.
#pragma once

#include <algorithm>

#include "homed/host/files/name_tree.h"

namespace omig::host {

class ReadStreams {
 public:
  struct Forecast {
    u64 before = 0, behind = 0;  // So many bytes on either side are likely to be read next.
    bool is_new = false;
  };

  // The kernel's reads for a mapping are large and do not come in exact order, so larger reads may leave wider gaps.
  Forecast follow(const NameNode& file, u64 at, u64 bytes) {
    constexpr u64 kGrowth = 8, kWidestGap = 8;
    const u64 first = at / kBlockBytes, end = (at + bytes - 1) / kBlockBytes + 1;
    const u64 gap = std::clamp<u64>(4 * bytes / kBlockBytes, 1, kWidestGap);
    auto found = std::ranges::find_if(latest_, [&](const Stream& each) {
      return each.file == &file && first <= each.end + gap && each.first <= end + gap;
    });
    if (found == latest_.end()) *--found = {&file, first, first, end};
    std::rotate(latest_.begin(), found, found + 1);
    Stream& stream = latest_.front();
    const bool has_moved = first < stream.first || end > stream.end;
    if (has_moved) stream = {&file, stream.origin, first, end, stream.steps + 1};
    if (stream.steps <= 1) return {};  // One step may be chance.
    const u64 distance = std::max(first, stream.origin) - std::min(first, stream.origin);
    const u64 expected = kGrowth * std::min(distance, stream.steps * (end - first)) * kBlockBytes;
    return first < stream.origin ? Forecast{expected, 0, has_moved} : Forecast{0, expected, has_moved};
  }

 private:
  struct Stream {
    const NameNode* file = nullptr;      // It is only compared.
    u64 origin = 0, first = 0, end = 0;  // It has begun at the one block, and last read from the others.
    u64 steps = 0;
  };

  std::array<Stream, 8> latest_{};
};

}  // namespace omig::host
