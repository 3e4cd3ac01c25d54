// SPDX-License-Identifier: Apache-2.0
// Keeps across a restart of homed which processes are its own, and their locks and other job settings. Their
// environments tell that too, but miss later changes, and a program that sets its title overwrites them.
#pragma once

#include <sys/types.h>

#include <map>
#include <string>
#include <utility>

#include "lib/base/types.h"
#include "lib/cluster/job.h"

namespace omig {

struct Process;

class StoredProcesses {
 public:
  struct Entry {
    cluster::Job job;
    std::string job_said;  // See Process::job_said.
  };

  explicit StoredProcesses(const std::string& state_dir);

  // Returns the entry of a process that this homed has not found yet, or null.
  const Entry* find(pid_t pid, u64 start_ticks) const;
  // That process is about to execute a program with this text in its environment.
  void expect(pid_t pid, std::string job_said);
  // Writes the file if it lacks anything.
  void store(const std::map<pid_t, Process>& processes);

 private:
  using Entries = std::map<std::pair<pid_t, u64>, Entry>;  // The key is a pid and its start time.

  const std::string path_;
  Entries awaited_, stored_;
  bool has_failed_ = false;
};

}  // namespace omig
