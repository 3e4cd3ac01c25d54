// SPDX-License-Identifier: Apache-2.0
// Equal programs that start together on one CPU also end together, and it then idles until their successors have
// arrived. So each gets a head start before the next one shares its CPU (docs/internals/policy.md).
#pragma once

#include <algorithm>
#include <map>
#include <vector>

#include "lib/cluster/load.h"

namespace omig::cluster {

class Stagger {
 public:
  // libomig.so waits a second for its placement.
  static constexpr i64 kLongest_ms = 800;

  // A program that is expected to compute for so long is sent to that node, or stays there.
  void started(i32 pid, const NodeLoad& node, double cpu_ms, i64 now_ms) {
    std::erase_if(starts_, [&](const auto& each) { return each.second.until_ms <= now_ms; });
    starts_[pid] = {node.id, now_ms + head_start_ms(node, cpu_ms)};
  }
  // Returns true if that has ended its head start.
  bool ended(i32 pid) { return starts_.erase(pid) != 0; }

  // Returns how long it takes until one of the node's CPUs has no program in its head start.
  i64 wait_ms(const NodeLoad& node, i64 now_ms) const {
    std::vector<i64> left;
    for (const auto& [pid, start] : starts_)
      if (start.node == node.id && start.until_ms > now_ms) left.push_back(start.until_ms - now_ms);
    const auto cpus = static_cast<size_t>(std::max(1.0, node.cpus + 0.5));
    std::ranges::sort(left, std::greater());
    return left.size() < cpus ? 0 : left[cpus - 1];
  }

  // No program waits longer than sharing a CPU would delay it.
  static i64 patience_ms(const NodeLoad& node, double cpu_ms) {
    return static_cast<i64>(std::min<double>(kLongest_ms, cpu_ms / std::min(node.cpus, 1.0)));
  }

 private:
  struct Start {
    u32 node = 0;
    i64 until_ms = 0;
  };

  static i64 head_start_ms(const NodeLoad& node, double cpu_ms) {
    constexpr double kShareOfRun = 0.6;
    return patience_ms(node, kShareOfRun * cpu_ms);
  }

  std::map<i32, Start> starts_;
};

}  // namespace omig::cluster
