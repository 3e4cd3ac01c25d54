// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/short_runs.h"

#include <algorithm>

namespace omig::cluster {

double sending_ms(u64 bytes) {
  constexpr double kSentBytesPerCpu_ms = 250e3;
  return static_cast<double>(bytes) / kSentBytesPerCpu_ms;
}

double moving_ms(u64 anonymous_bytes, u32 threads) {
  constexpr double kPerThreadMs = 4;
  return sending_ms(anonymous_bytes) + kPerThreadMs * (threads + 1);  // The signal link has a thread too.
}

bool has_clear_target(const PlacementState& state, const Candidate& c) {
  const NodeLoad& self = state.self;
  return std::ranges::any_of(state.others, [&](const NodeLoad& n) {
    const bool is_idle = has_free_cpu(n.load(), 1, n.cpus);
    const bool is_far_faster = 2.5 * (n.load() + 1) / (n.cpus * n.speed) <= self.load() / (self.cpus * self.speed);
    return n.accepts && (is_idle || is_far_faster) && takes(n, c) && has_memory(n, bytes_needed(self, c));
  });
}

bool is_known_short(const Candidate& c) {
  constexpr double kShort_ms = 2'000;
  return c.usual_cpu_ms <= kShort_ms && c.cpu_ms < 2 * c.usual_cpu_ms;
}

bool may_end_too_soon(const Candidate& c, bool is_target_clear) {
  constexpr double kLeastShareLeft = 0.4, kEnoughLeft_ms = 300;
  if (c.lags) return false;
  if (!is_target_clear) return is_known_short(c) || c.may_be_short;
  // Very short runs say little: a build first tries its compiler on empty files.
  if (!is_known_short(c) || c.usual_cpu_ms < kShortestPlaced_ms) return false;
  // Sending competes with the program and its neighbour, so the last of the two ends later by twice that time.
  return c.usual_cpu_ms - c.cpu_ms < std::max(std::min(kLeastShareLeft * c.usual_cpu_ms, kEnoughLeft_ms),
                                              2 * moving_ms(c.anonymous_bytes, c.threads));
}

double share_shown_by_visit(double visit_cpu_ms, double earlier_cpu_ms) {
  constexpr double kUntilBalanced_ms = 500;  // A move within this time is as early as balancing makes any.
  return std::min(1.0, (visit_cpu_ms + kUntilBalanced_ms) / (visit_cpu_ms + earlier_cpu_ms));
}

StartWish fork_wish(const Program* siblings, double cpu_ms, u64 rss_bytes) {
  constexpr u64 kMostBytes = 256 << 20;  // Those runs may have been of another script, and an error must be cheap.
  const bool pays = usual_cpu_ms(siblings) - cpu_ms >= kShortestPlaced_ms + sending_ms(rss_bytes);
  return pays && rss_bytes < kMostBytes ? StartWish::at_once : StartWish::never;
}

}  // namespace omig::cluster
