// SPDX-License-Identifier: Apache-2.0
// While a pool starts, its parent and its helpers are as busy as its workers, and so is the file server. They will soon
// sleep. If they drove the last worker into another node's queue, home would then idle.
#pragma once

#include <map>
#include <set>

#include "homed/daemon.h"

namespace omig {

class PassingLoad {
 public:
  explicit PassingLoad(Daemon& d) : programs_(d.programs) {
    for (const auto& [pid, p] : d.processes.all())
      if (may_be_loading(p)) ++new_children_[p.parent_pid][p.variant];
    for (const auto& [pid, p] : d.processes.all()) {
      const auto move = d.moving.find({d.config.name, pid});
      if (is_helper(p)) {
        const cluster::Seen* const node = p.where == Where::away ? d.window.find(p.node) : nullptr;
        if (node != nullptr) nodes_of_helpers_.insert(node->entry.id);
        if (move != d.moving.end()) nodes_of_helpers_.insert(move->second.target_id);
      }
      if (p.where == Where::away) parents_of_guests_.insert(p.parent_pid);
      if (p.where != Where::home || p.meter.demand() == 0 || move != d.moving.end()) continue;
      if (p.children > 1) by_parent_[pid] += std::min(p.meter.demand(), kMostOfParent);
      if ((is_new(p) && usually_waits(p)) || is_helper(p)) by_parent_[p.parent_pid] += p.meter.demand();
    }
  }

  // Returns true for a new process whose command line is unlike that of several equal siblings, as that of a pool's
  // resource tracker is. It may load as many modules as they do before it goes to sleep.
  bool is_helper(const Process& p) const {
    constexpr size_t kLeastWorkers = 3, kMostHelpers = 2;
    const auto siblings = new_children_.find(p.parent_pid);
    if (!may_be_loading(p) || siblings == new_children_.end()) return false;
    const auto& counts = siblings->second;
    return counts.size() <= kMostHelpers + 1 && counts.at(p.variant) == 1 &&
           std::ranges::any_of(counts, [](const auto& each) { return each.second >= kLeastWorkers; });
  }

  // Returns the load of a new process' parent, and of its siblings whose programs mostly wait. If its own does so
  // too, the history cannot tell workers from helpers. `serving` is the load of serving the processes that are away.
  double around(const Process& p, double serving = 0) const {
    if (p.age_ms >= kStarting_ms || usually_waits(p)) return 0;
    const auto found = by_parent_.find(p.parent_pid);
    return (found != by_parent_.end() ? found->second : 0) + (parents_of_guests_.contains(p.parent_pid) ? serving : 0);
  }

  // A helper may have left before its workers were born. They had better queue behind it than behind each other.
  cluster::NodeLoad discounted(cluster::NodeLoad node) const {
    constexpr double kTieBreak = 0.1;  // The target would decline an offer that assumes much less load than it has.
    double& load = node.reserved > node.runnable ? node.reserved : node.runnable;
    if (nodes_of_helpers_.contains(node.id)) load -= std::min(load, kTieBreak);
    return node;
  }

 private:
  static constexpr double kMostOfParent = 2;  // One with more busy threads does work of its own.
  static constexpr u64 kNew_ms = 2'000, kLoading_ms = 4'000, kStarting_ms = 15'000;

  static bool is_new(const Process& p) { return p.age_ms < kNew_ms; }
  static bool may_be_loading(const Process& p) { return !p.variant.empty() && p.age_ms < kLoading_ms; }
  bool usually_waits(const Process& p) const { return cluster::waits_mostly(programs_.find(p.program)); }

  const cluster::Programs& programs_;
  std::map<pid_t, double> by_parent_;
  std::set<pid_t> parents_of_guests_;
  std::set<u32> nodes_of_helpers_;
  std::map<pid_t, std::map<std::string_view, size_t>> new_children_;  // These are counts by parent and variant.
};

}  // namespace omig
