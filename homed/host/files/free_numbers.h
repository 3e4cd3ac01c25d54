// SPDX-License-Identifier: Apache-2.0
// What the host knows of the free descriptor numbers of a guest with one thread. Any call that brings news (news.h) may
// have opened or closed descriptors, so all is forgotten when the count of news changes. Whoever serves that thread
// uses this class.
#pragma once

#include <algorithm>
#include <optional>
#include <set>
#include <utility>

#include "lib/base/types.h"

namespace omig::host {

class FreeNumbers {
 public:
  // Returns the number that the kernel would give out next, from `at_least` on, if that is known.
  std::optional<HomeFd> lowest(u64 news_count, i32 at_least = 0) const {
    const auto found = free_.lower_bound(at_least);
    return news_count == news_count_ && found != free_.end() ? std::optional(HomeFd{*found}) : std::nullopt;
  }
  // This was the lowest free number from `at_least` on, and is in use now.
  void note_taken(u64 news_count, HomeFd fd, i32 at_least = 0) {
    if (std::exchange(news_count_, news_count) != news_count) forget();
    free_.erase(free_.lower_bound(at_least), free_.upper_bound(fd.value));
    if (at_least <= known_below_) known_below_ = std::max(known_below_, fd.value + 1);
  }
  void note_closed(HomeFd fd) {
    if (fd.value < known_below_) free_.insert(fd.value);
  }
  void forget() {
    known_below_ = 0;
    free_.clear();
  }

 private:
  u64 news_count_ = 0;
  i32 known_below_ = 0;  // Each number below this is in use, unless free_ has it.
  std::set<i32> free_;
};

}  // namespace omig::host
