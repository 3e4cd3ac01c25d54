// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/phases.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include "lib/cluster/short_runs.h"

namespace omig::cluster {

PhaseDetector::Interval& PhaseDetector::Interval::operator+=(const Interval& more) {
  calls = {calls.waits + more.calls.waits, calls.local + more.calls.local, calls.bytes + more.calls.bytes};
  cpu_s += more.cpu_s;
  system_s += more.system_s;
  return *this;
}

double PhaseDetector::Interval::overhead() const {
  constexpr double kSystemTimeAway = 5;
  return std::max(calls.delay_s(kWaitOnLan_s), kSystemTimeAway * system_s) / cpu_s;
}

void PhaseDetector::sample(const Interval& more, i64 now_ms, u64 rss_bytes) {
  constexpr double kWindow_s = 0.05;  // The kernel's ticks are too coarse for less.
  move_s_ = sending_ms(rss_bytes) / 1000;
  if ((window_ += more).cpu_s < kWindow_s) return;
  const Interval window = std::exchange(window_, {});
  if (window.overhead() < 1) {
    quiet_ += window;
    return;
  }
  const double gap_s = std::exchange(quiet_, {}).cpu_s;
  if (burst_ms_ && gap_s > 0) gap_s_ = std::max(gap_s, gap_s_ / 2);
  burst_overhead_ = std::max(window.overhead(), gap_s > 0 ? 0 : burst_overhead_);
  burst_ms_ = now_ms;
}

void PhaseDetector::note_return() {
  window_ = quiet_ = {};
  burst_ms_.reset();
  burst_overhead_ = 0;
  ++visits_;
}

// A program whose bursts come regularly is judged by its averages, unless the time between them is worth two moves.
std::optional<Calls> PhaseDetector::quiet_rates() const {
  constexpr double kShortest_s = 0.15, kWorthTwoMoves_s = 2, kLongest_s = 30;
  const double needed_s = std::clamp(2 * gap_s_, kShortest_s, kWorthTwoMoves_s) * std::exp2(std::max(visits_, 1U) - 1);
  const double cpu_s = quiet_.cpu_s;
  if (cpu_s < std::max(std::min(needed_s, kLongest_s), move_s_)) return std::nullopt;
  return Calls{quiet_.calls.waits / cpu_s, quiet_.calls.local / cpu_s, quiet_.calls.bytes / cpu_s};
}

bool PhaseDetector::has_calmed_since(i64 time_ms) const {
  constexpr double kFarFewer = 10;
  return burst_ms_ >= time_ms && quiet_rates() && kFarFewer * quiet_.overhead() < burst_overhead_;
}

bool PhaseDetector::has_calmed_away() const {
  constexpr double kLeastCpu_s = 0.4;
  constexpr double kFewCalls = 0.3;  // A pool's worker still fetches its tasks, and one tick of system time is 0.05.
  return visits_ == 1 && !burst_ms_ && quiet_.cpu_s >= std::max(kLeastCpu_s, move_s_) && quiet_.overhead() < kFewCalls;
}

}  // namespace omig::cluster
