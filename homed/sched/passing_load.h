// SPDX-License-Identifier: Apache-2.0
// While a pool starts, its parent and its helpers are as busy as its workers, but they will soon sleep. If that drove
// the last worker into another node's queue, home would then idle.
#pragma once

#include <map>

#include "homed/daemon.h"

namespace omig {

class PassingLoad {
 public:
  explicit PassingLoad(Daemon& d) : programs_(d.programs) {
    for (const auto& [pid, p] : d.processes.all()) {
      if (p.where != Where::home || p.meter.demand() == 0 || d.moving.contains({d.config.name, pid})) continue;
      if (p.children > 1) by_parent_[pid] += std::min(p.meter.demand(), kMostOfParent);
      if (is_new(p) && usually_waits(p)) by_parent_[p.parent_pid] += p.meter.demand();
    }
  }

  // Returns the load of a new process' parent, and of its siblings whose programs mostly wait. If its own does so
  // too, the history cannot tell workers from helpers.
  double around(const Process& p) const {
    const auto found = by_parent_.find(p.parent_pid);
    return is_new(p) && found != by_parent_.end() && !usually_waits(p) ? found->second : 0;
  }

 private:
  static constexpr double kMostOfParent = 2;  // One with more busy threads does work of its own.
  static constexpr u64 kNew_ms = 2'000;

  static bool is_new(const Process& p) { return p.age_ms < kNew_ms; }
  bool usually_waits(const Process& p) const { return cluster::waits_mostly(programs_.find(p.program)); }

  const cluster::Programs& programs_;
  std::map<pid_t, double> by_parent_;
};

}  // namespace omig
