// SPDX-License-Identifier: Apache-2.0
// Whether the moves of a short program pay, judged by its whole runs. Some runtimes keep coming home, and others have
// so many threads that a move costs home more than their work would have. Time comes from the caller.
#pragma once

#include <map>
#include <string>

#include "lib/base/types.h"

namespace omig::cluster {

class MoveBalance {
 public:
  // All of these are CPU times.
  struct Run {
    double all_ms = 0;
    double away_ms = 0;
    double cost_ms = 0;  // Home has spent this on moving and serving it.
  };

  void settle(const std::string& program, const Run& run, i64 now_ms);
  // Returns true if a process of this program, which has used so much CPU time, is not to move for the load.
  bool forbids(const std::string& program, double cpu_ms, i64 now_ms) const;

 private:
  struct Account {
    double gain_ms = 0;
    double losing_run_ms = 0;  // The last run that lost has used so much CPU time.
    i64 settled_ms = 0;

    double gain_at(i64 now_ms) const;
  };

  std::map<std::string, Account> accounts_;
};

}  // namespace omig::cluster
