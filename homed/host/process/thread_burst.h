// SPDX-License-Identifier: Apache-2.0
// A pool starts a thread for each CPU, and each new deputy takes two round trips. So a thread that creates others in
// quick succession has their deputies made in batches. This class belongs to whoever that thread stands still for.
#pragma once

#include <algorithm>

#include "homed/host/process/idle_deputies.h"

namespace omig::host {

class ThreadBurst {
 public:
  using Clock = std::chrono::steady_clock;

  // Returns how many deputies are worth making. Spares that had to end unused begin the doubling anew.
  size_t next_batch(Clock::time_point now) {
    constexpr size_t kMost = 16;
    if (used_ < made_ || now > ends_at_) used_ = made_ = 0;
    return std::clamp<size_t>(made_, 1, kMost);
  }
  // A creator often waits for its thread's first call at home, so a burst may pause for longer on a slow link.
  void note_batch(size_t made, Clock::duration took) {
    made_ += made;
    pause_ = std::clamp<Clock::duration>(2 * took, IdleDeputies::kIdleFor, 10 * IdleDeputies::kIdleFor);
  }
  void note_thread(Clock::time_point now) {
    ++used_;
    ends_at_ = now + pause_;
  }
  Clock::time_point ends_at() const { return ends_at_; }

 private:
  size_t made_ = 0, used_ = 0;
  Clock::duration pause_{};
  Clock::time_point ends_at_;
};

}  // namespace omig::host
