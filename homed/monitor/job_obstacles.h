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

  // Returns what to add to the usage of this user's job.
  JobUsage explain(const JobTable::Gain& gain, uid_t uid) const;

 private:
  std::string of_process(const Process& process) const;

  Daemon& d_;
  std::string of_node_;  // This is why nothing leaves, if so.
  bool is_crowded_ = false, has_idle_peer_ = false;
};

}  // namespace omig::monitor
