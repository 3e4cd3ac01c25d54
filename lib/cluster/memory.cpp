// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/memory.h"

#include <algorithm>
#include <cmath>

namespace omig::cluster {

namespace {

constexpr double kLowStalled = 0.2;   // in place of kLowMemory, if somebody stands still for memory
constexpr double kStalls = 0.1;       // of the time
constexpr double kMoveTakes_s = 2.5;  // so far ahead one has to look: the next look, the question, the move
constexpr double kNewest = 0.5;
constexpr double kRefault_s = 100e-6;              // a page from a solid-state disk
constexpr i64 kSettles_ms = 250;                   // after an eviction: the next look at what is free
constexpr u64 kFreed_per_ms = (1ull << 30) / 200;  // how fast home frees the memory of what has left

}  // namespace

u64 MemoryWatch::deficit(u64 free_bytes, u64 total_bytes, double stalled, i64 now_ms) {
  if (now_ms < blind_until_ms_) return 0;
  const double free = static_cast<double>(free_bytes), total = static_cast<double>(total_bytes);
  if (at_ms_ >= 0 && now_ms > at_ms_) {
    const double fell = 1000 * (free_ - free) / static_cast<double>(now_ms - at_ms_);
    falling_per_s_ += kNewest * (std::max(0.0, fell) - falling_per_s_);
  }
  at_ms_ = now_ms;
  free_ = free;
  const double soon = free - falling_per_s_ * kMoveTakes_s;
  const bool stalls = stalled >= kStalls;
  if (free < kLowMemory * total || soon < kLowMemory / 2 * total || (stalls && free < kLowStalled * total))
    short_ = true;
  if (free >= kEnoughMemory * total && soon >= kLowMemory * total) short_ = false;
  if (!short_ || total_bytes == 0) return 0;
  return static_cast<u64>(std::max(1.0, kEnoughMemory * total - std::min(free, soon)));
}

void MemoryWatch::eviction_ended(u64 freed_bytes, i64 now_ms) {
  const i64 freed_ms = now_ms + kSettles_ms + static_cast<i64>(freed_bytes / kFreed_per_ms);
  blind_until_ms_ = std::max(blind_until_ms_, freed_ms);
  at_ms_ = -1;
  falling_per_s_ = 0;
}

double RefaultMeter::stalled(u64 refaults, i64 now_ms) {
  if (at_ms_ >= 0 && now_ms > at_ms_) {
    const double more = static_cast<double>(refaults - std::min(refaults, refaults_));  // less: another cgroup's
    const double share = more * kRefault_s * 1000 / static_cast<double>(now_ms - at_ms_);
    share_ += kNewest * (std::min(1.0, share) - share_);
  }
  if (at_ms_ < 0 || now_ms > at_ms_) {
    at_ms_ = now_ms;
    refaults_ = refaults;
  }
  return share_;
}

void GrowthMeter::sample(u64 bytes, i64 now_ms) {
  constexpr double kHalfLife_ms = 2'000;
  constexpr double kShortest_ms = 250;  // One allocation between two close samples is no rate.
  if (at_ms_ >= 0) {
    const auto elapsed_ms = static_cast<double>(now_ms - at_ms_);
    const double grown = static_cast<double>(bytes) - static_cast<double>(bytes_);
    bytes_per_s_ = std::max(bytes_per_s_ * std::exp2(-elapsed_ms / kHalfLife_ms),
                            1000 * grown / std::max(elapsed_ms, kShortest_ms));
  }
  at_ms_ = now_ms;
  bytes_ = bytes;
}

}  // namespace omig::cluster
