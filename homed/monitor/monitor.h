// SPDX-License-Identifier: Apache-2.0
// The part of homed that lets people see the cluster: history, metrics and notifications. It only watches, and no
// decision depends on it (docs/internals/monitoring.md).
#pragma once

#include <string>
#include <vector>

#include "homed/api/operation_table.h"
#include "homed/monitor/job_watch.h"
#include "homed/monitor/metrics_endpoint.h"
#include "homed/monitor/move_tracker.h"
#include "homed/monitor/node_watch.h"

namespace omig::monitor {

class Monitor {
 public:
  // Sets the daemon's hooks.
  Monitor(Daemon& daemon, Peers& peers);
  Monitor(const Monitor&) = delete;
  Monitor& operator=(const Monitor&) = delete;

  // Reads the stored history. The daemon must have scanned its processes by now.
  void start();
  // To be called after each scan of processes and guests.
  void review();
  // Returns its rows for the control socket's table.
  std::vector<api::Operation> operations();

 private:
  std::string prepare(const Settings& wanted);
  void resume_metrics_endpoint();
  Metrics collect();

  Daemon& d_;
  std::string directory_;
  Notifier notifier_;
  NodeWatch nodes_;
  StayRecorder stays_;
  MoveTracker moves_;
  JobWatch jobs_{d_};
  NetworkMeter network_;
  MetricsEndpoint endpoint_;
  i64 started_wall_ms_ = wall_clock_ms();
  i64 listen_tried_ms_ = 0;
  std::string listen_error_;
};

}  // namespace omig::monitor
