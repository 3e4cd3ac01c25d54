// SPDX-License-Identifier: Apache-2.0
// The moments at which a guest may have learned of a change at home: a reply, a signal, its arrival. Nothing that was
// cached before such a moment is used after it without asking home. Any thread may use this class.
#pragma once

#include <atomic>
#include <chrono>

#include "lib/base/types.h"

namespace omig::host {

class News {
 public:
  using Clock = std::chrono::steady_clock;

  void note() {
    const Clock::time_point now = Clock::now();
    for (Clock::time_point before = latest_; before < now && !latest_.compare_exchange_weak(before, now);) {
    }
    ++count_;
  }
  Clock::time_point latest() const { return latest_; }
  u64 count() const { return count_; }

 private:
  std::atomic<Clock::time_point> latest_ = Clock::now();
  std::atomic<u64> count_ = 0;
};

}  // namespace omig::host
