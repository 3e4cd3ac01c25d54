// SPDX-License-Identifier: Apache-2.0
// *Churn* is a steady stream of programs that are too short to be placed, as a test suite or ./configure starts them.
// On a crowded node each of them lives long enough to be seen, and examining them all would slow the job down.
#pragma once

#include <algorithm>

#include "lib/cluster/programs.h"

namespace omig {

class Churn {
 public:
  // A build starts several short programs for each compiler, so one long run outweighs many.
  void note_end(double cpu_ms, i64 now_ms) {
    constexpr int kWeightOfLongRun = 25;
    if (has_paused(now_ms)) score_ = 0;
    score_ += cpu_ms < cluster::kShortestFromQueue_ms ? 1 : -kWeightOfLongRun;
    score_ = std::clamp(score_, 0, 2 * kLeastScore);
    last_end_ms_ = now_ms;
  }

  bool is_on(i64 now_ms) const { return score_ >= kLeastScore && !has_paused(now_ms); }

  // Returns true if a new process has computed enough to be examined without delay.
  bool stands_out(u64 cpu_ns, i64 now_ms) const {
    return static_cast<double>(cpu_ns) / 1e6 >= (is_on(now_ms) ? cluster::kShortestPlaced_ms : cluster::kShowsByCpu_ms);
  }

 private:
  static constexpr int kLeastScore = 100;

  bool has_paused(i64 now_ms) const {
    constexpr i64 kLongestGapMs = 500;
    return now_ms - last_end_ms_ > kLongestGapMs;
  }

  int score_ = 0;
  i64 last_end_ms_ = 0;
};

}  // namespace omig
