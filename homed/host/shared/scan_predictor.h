// SPDX-License-Identifier: Apache-2.0
// A pool's worker begins each task's pass over shared memory with the same instructions. This predicts such a pass from
// its first load, which saves the round trips of those that would prove it. An epoch lasts until replicas are dropped.
#pragma once

#include <algorithm>
#include <set>
#include <utility>

#include "lib/base/types.h"

namespace omig::host {

class ScanPredictor {
 public:
  // Returns true if a pass has been predicted or proved in this epoch.
  bool is_scan() const { return is_scan_; }

  void note_load(u64 instruction, u64 view) {
    if (is_scan_) return;
    is_scan_ = predictions_left_ > 0 && known_.contains({instruction, view});
    predictions_left_ -= is_scan_ ? 1 : 0;
    loads_.insert({instruction, view});
  }

  // The loads of this epoch have proved a pass over this view. Wrong predictions are dear, so there are never more of
  // them than there have been passes.
  void confirm(u64 view) {
    constexpr u32 kMostPredictions = 32;
    if (std::exchange(is_scan_, true)) return;
    std::erase_if(loads_, [&](const Load& load) { return load.second != view; });
    predictions_left_ = has_known_load() ? allowance_ : 0;
    allowance_ = std::clamp(2 * predictions_left_, 1U, kMostPredictions);
    known_ = loads_;
  }

  void end_epoch() {
    if (!std::exchange(is_scan_, false) && has_known_load()) forget();
    loads_.clear();
  }

  void forget() { known_.clear(); }

 private:
  using Load = std::pair<u64, u64>;  // These are the addresses of an instruction and of a view.

  bool has_known_load() const {
    return std::ranges::any_of(loads_, [&](const Load& load) { return known_.contains(load); });
  }

  std::set<Load> known_, loads_;  // These have led to the last pass that was proved, and are those of this epoch.
  u32 predictions_left_ = 0, allowance_ = 1;
  bool is_scan_ = false;
};

}  // namespace omig::host
