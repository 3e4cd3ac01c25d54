// SPDX-License-Identifier: Apache-2.0
// A handler takes far longer away than at home. If the next signal is always there when it returns, its thread never
// executes another instruction of the code that was interrupted.
#pragma once

#include <sys/user.h>

#include <chrono>
#include <utility>

#include "lib/base/types.h"

namespace omig::host {

class SignalStorm {
 public:
  using Clock = std::chrono::steady_clock;

  // Notes a delivery, and returns true once if the thread is starved. One that only spins is found in the same place
  // each time too, but uses CPU time of its own, which `user_ns` returns.
  bool starves(const user_regs_struct& regs, Clock::time_point now, const auto& user_ns) {
    constexpr u64 kLeastSignals = 16;
    constexpr int kPartsOfTime = 10;
    constexpr std::chrono::milliseconds kLongest{500};
    if (has_starved_) return false;
    const Place place{regs.rip, regs.rsp};
    if (signals_ != 0 && regs.rsp < place_.second && ++nested_ < kLeastSignals) return false;  // It is in a handler.
    nested_ = 0;
    if (std::exchange(place_, place) != place || static_cast<long>(regs.orig_rax) >= 0) signals_ = 0;
    if (++signals_ == kLeastSignals) since_ = now, user_ns_ = user_ns();
    if (signals_ < 2 * kLeastSignals || now - since_ < kLongest) return false;
    signals_ = 0;
    has_starved_ = std::chrono::nanoseconds(user_ns() - user_ns_) < (now - since_) / kPartsOfTime;
    return has_starved_;
  }

 private:
  using Place = std::pair<u64, u64>;

  Place place_;
  u64 signals_ = 0, nested_ = 0;
  Clock::time_point since_;
  u64 user_ns_ = 0;
  bool has_starved_ = false;
};

}  // namespace omig::host
