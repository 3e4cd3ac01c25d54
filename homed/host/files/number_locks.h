// SPDX-License-Identifier: Apache-2.0
// Linux holds an open file for the whole of a call. The host can name it only by its number, in each of several steps
// at home, so another thread must not close or replace that number meanwhile. Any thread may use this class.
#pragma once

#include <algorithm>
#include <condition_variable>
#include <list>
#include <memory>
#include <mutex>

#include "lib/base/types.h"

namespace omig::host {

class NumberLocks {
 public:
  struct Range {
    u32 first = 0, last = 0;
    bool is_exclusive = false;
  };
  using Lock = std::shared_ptr<void>;

  // Requests are served in their order. Without `may_block` the lock is null if it would have to be waited for.
  Lock acquire(Range range, bool may_block) {
    std::unique_lock lock(mutex_);
    const auto own = ranges_.insert(ranges_.end(), range);
    const auto is_free = [&] {
      return std::none_of(ranges_.begin(), own, [&](const Range& other) {
        return (other.is_exclusive || range.is_exclusive) && other.first <= range.last && range.first <= other.last;
      });
    };
    if (!may_block && !is_free()) {
      ranges_.erase(own);
      return nullptr;
    }
    released_.wait(lock, is_free);
    return {this, [this, own](void*) {
              const std::lock_guard releasing(mutex_);
              ranges_.erase(own);
              released_.notify_all();
            }};
  }

 private:
  std::mutex mutex_;  // Protects ranges_.
  std::condition_variable released_;
  std::list<Range> ranges_;
};

}  // namespace omig::host
