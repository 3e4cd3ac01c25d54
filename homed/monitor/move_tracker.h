// SPDX-License-Identifier: Apache-2.0
// The moves that this node has ordered: how far those under way are, and the statistics of those that have ended.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "homed/migrate/moves.h"
#include "homed/monitor/network.h"
#include "homed/monitor/stay_recorder.h"
#include "lib/monitor/metrics.h"

namespace omig::monitor {

class MoveTracker {
 public:
  MoveTracker(Daemon& daemon, StayRecorder& recorder);

  void began(const VisitorKey& key, const std::string& from, const std::string& to);
  void ended(const VisitorKey& key, const MoveResult& result);
  // Counts the moves that have succeeded, and passes them on to the recorder.
  void settle();

  Json answer_transfers();
  void add_metrics(Metrics& metrics) const;

 private:
  struct Transfer {
    std::string from, to;
    i64 began_ms = 0;
    u64 total_bytes = 0;  // 0 until it is known.
    u64 done_bytes = 0;
    bool has_asked_host = false;
  };
  struct Ended {
    VisitorKey key;
    MoveResult result;
    u64 log_position;  // The scheduler's log as it was then.
  };

  void share_traffic();
  awaitable<void> ask_size(VisitorKey key, HostAddress host);

  Daemon& d_;
  StayRecorder& recorder_;
  NetworkMeter network_;
  std::optional<InterfaceCounters> counters_;  // As of the last share_traffic().
  std::map<VisitorKey, Transfer> transfers_;
  std::vector<Ended> ended_;
  std::map<std::string, u64> moves_, failures_;  // By reason.
  u64 moved_bytes_ = 0;
  Histogram freeze_seconds_{{0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30}};
  Histogram duration_seconds_{{0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300}};
};

}  // namespace omig::monitor
