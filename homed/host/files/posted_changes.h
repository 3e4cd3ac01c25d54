// SPDX-License-Identifier: Apache-2.0
// When a process has last posted a change to each file. Its owner locks it.
#pragma once

#include <algorithm>
#include <map>

#include "homed/host/files/news.h"

namespace omig::host {

class PostedChanges {
 public:
  void note(u64 inode) {
    constexpr size_t kMostFiles = 64;
    ticks_[inode] = next_tick();
    if (ticks_.size() <= kMostFiles) return;
    const auto oldest = std::ranges::min_element(ticks_, {}, [](const auto& each) { return each.second; });
    forgotten_ = oldest->second;
    ticks_.erase(oldest);
  }

  // Returns a tick that is not before the file's last change, or 0 if there has been none.
  u64 last_of(u64 inode) const {
    const auto found = ticks_.find(inode);
    return found != ticks_.end() ? found->second : forgotten_;
  }

 private:
  std::map<u64, u64> ticks_;
  u64 forgotten_ = 0;  // This is the latest tick of a file that has had to make room.
};

}  // namespace omig::host
