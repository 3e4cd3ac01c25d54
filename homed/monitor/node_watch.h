// SPDX-License-Identifier: Apache-2.0
// Watches the nodes: publishes this one's activity for gossip, records everybody's load, and reports who is lost or
// back.
#pragma once

#include <string>

#include "homed/cluster/peers.h"
#include "homed/monitor/network.h"
#include "homed/monitor/notifier.h"
#include "lib/monitor/roster.h"
#include "lib/monitor/series.h"

namespace omig::monitor {

class NodeWatch {
 public:
  NodeWatch(Daemon& daemon, Peers& peers, Notifier& notifier, const std::string& directory)
      : d_(daemon), peers_(peers), notifier_(notifier), roster_(directory + "/roster"), history_(directory) {}

  void load();
  // Does its work once a second, however often it is called.
  void review();

  const Roster& roster() const { return roster_; }
  // Adds "lost" and "forgotten" to the answer of the operation `nodes`.
  void add_lost(Json& answer) const;
  Json answer_forget(const Json& request);
  Json answer_history(const Json& request) const;

 private:
  void publish_traffic(i64 elapsed_ms);
  void publish_guest_homes();
  void record_load();
  void report_changes();
  void keep_trying_lost();

  Daemon& d_;
  Peers& peers_;
  Notifier& notifier_;
  Roster roster_;
  LoadHistory history_;
  NetworkMeter network_;
  std::optional<InterfaceCounters> counters_;  // As of the last review.
  i64 reviewed_ms_ = 0;
};

}  // namespace omig::monitor
