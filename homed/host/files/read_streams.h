// SPDX-License-Identifier: Apache-2.0
// Finds runs among the blocks that one guest misses, where no descriptor's offset shows them: it may skip parts of a
// file, read it backwards, or read several parts by turns. The cache is locked for all methods.
#pragma once

#include <algorithm>

#include "homed/host/files/name_tree.h"

namespace omig::host {

class ReadStreams {
 public:
  struct Window {
    const NameNode* file = nullptr;  // It is only compared.
    u64 first = 0, end = 0;          // These are numbers of blocks.
    u32 steps = 0;
  };

  // Returns the blocks to ask for, which are at most `most_blocks` more than the missing ones.
  Window widen(Window missing, u64 most_blocks) {
    constexpr u64 kGrowth = 3, kWidestGap = 1;
    const auto is_behind = [](const Window& later, const Window& earlier) {
      return later.first + 1 - earlier.end <= kWidestGap + 1;
    };
    auto stream = std::ranges::find_if(latest_, [&](const Window& each) {
      return each.file == missing.file && (is_behind(missing, each) || is_behind(each, missing));
    });
    if (stream == latest_.end()) {
      --stream;
    } else if (missing.steps = stream->steps + 1; missing.steps > 1) {  // One step may be chance.
      const u64 more = std::min(kGrowth * (stream->end - stream->first), most_blocks);
      if (missing.end > stream->end)
        missing.end += more;
      else
        missing.first -= std::min(more, missing.first);
    }
    std::rotate(latest_.begin(), stream, stream + 1);
    return latest_.front() = missing;
  }

 private:
  std::array<Window, 8> latest_{};
};

}  // namespace omig::host
