// SPDX-License-Identifier: Apache-2.0
// Home's last answer to times(2). Only a wait for a child changes it, but for the clock. Any thread may use this class.
#pragma once

#include <sys/times.h>

#include <chrono>
#include <mutex>
#include <optional>

#include "lib/base/types.h"

namespace omig::host {

class KnownTimes {
 public:
  using Clock = std::chrono::steady_clock;

  // Returns the call's result, and fills in the children's times.
  std::optional<i64> get(tms* times) const {
    const std::lock_guard lock(mutex_);
    const Clock::duration age = Clock::now() - answered_at_;
    if (!ticks_ || age > std::chrono::minutes(1)) return std::nullopt;  // The clocks of two machines drift apart.
    *times = times_;
    return *ticks_ + age / std::chrono::milliseconds(10);
  }
  void set(i64 ticks, const tms& times, Clock::time_point asked_at) {
    const std::lock_guard lock(mutex_);
    if (asked_at > forgotten_at_) std::tie(ticks_, times_, answered_at_) = std::tuple(ticks, times, Clock::now());
  }
  bool has_waited_since(Clock::time_point moment) const {
    const std::lock_guard lock(mutex_);
    return forgotten_at_ >= moment;
  }
  void forget() {
    const std::lock_guard lock(mutex_);
    ticks_.reset();
    forgotten_at_ = Clock::now();
  }

 private:
  mutable std::mutex mutex_;  // Protects the following fields.
  std::optional<i64> ticks_;
  tms times_{};
  Clock::time_point answered_at_, forgotten_at_;
};

}  // namespace omig::host
