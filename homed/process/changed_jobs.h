// SPDX-License-Identifier: Apache-2.0
// Keeps the locks and other job settings that were changed while a process ran, so that they outlast a restart of
// homed. All others are found again in the process' environment.
#pragma once

#include <sys/types.h>

#include <map>
#include <nlohmann/json.hpp>
#include <string>

#include "lib/base/types.h"

namespace omig {

struct Process;

class ChangedJobs {
 public:
  explicit ChangedJobs(const std::string& state_dir);

  // Corrects what a newly found process has taken from its environment and its parent.
  void restore(Process& process) const;
  // Writes the file unless it is up to date.
  void store(const std::map<pid_t, Process>& processes);

 private:
  const std::string path_;
  nlohmann::json earlier_ = nlohmann::json::object();  // The previous homed has left these.
  u64 earlier_at_ms_ = 0;                              // It wrote them so long after the boot.
  nlohmann::json stored_ = nlohmann::json::object();
};

}  // namespace omig
