// SPDX-License-Identifier: Apache-2.0
// Says why CPU time was used at home and not on another node, from what homed knows at one moment.
#pragma once

#include <string>

#include "homed/daemon.h"
#include "lib/monitor/job_table.h"

namespace omig::monitor {

class JobObstacles {
 public:
  explicit JobObstacles(Daemon& daemon);

  // Adds to the job's usage why this time was spent at home.
  void book(const JobTable::Gain& gain, JobRecord* job) const;

 private:
  std::string of_process(const Process& process) const;

  Daemon& d_;
  std::string of_node_;  // This is why nothing leaves, if so.
  bool is_crowded_ = false, has_idle_peer_ = false;
};

}  // namespace omig::monitor
