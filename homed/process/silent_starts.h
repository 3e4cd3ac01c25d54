// SPDX-License-Identifier: Apache-2.0
// Finds the programs that start during churn, while libomig.so leaves its announcements out. Sending one takes a
// trivial program 5% of its time, whereas asking for the CPU clock of each new pid takes homed under a microsecond.
#pragma once

#include <map>
#include <optional>
#include <vector>

#include "homed/process/processes.h"

namespace omig {

class SilentStarts {
 public:
  // It covers the processes with later pids than `newest`.
  SilentStarts(Processes& processes, pid_t newest) : processes_(processes), newest_(newest) {}

  // Notes which processes have begun or ended. Returns true if a new one has computed enough to be examined.
  bool poll(i64 now_ms);
  // Returns how many of the new processes are runnable and descend from one of ours.
  double load() const;
  // Returns the known processes whose programs have no run yet.
  std::vector<pid_t> known_with_new_program() const;
  // Returns those, and the new processes that have run since the last call. Parents come before their children.
  std::vector<pid_t> take_candidates();

 private:
  struct Newcomer {
    bool is_polled = false;
    bool has_stood_out = false;
    std::optional<u64> taken_at_cpu_ns;
  };

  Processes& processes_;
  pid_t newest_;
  std::map<pid_t, Newcomer> newcomers_;
};

}  // namespace omig
