// SPDX-License-Identifier: Apache-2.0
// Finds children that compute and do not announce themselves, so that they are placed like other new programs. Static
// programs do not load libomig.so, nor do those that were given a new environment. A call in the child of every fork
// would cost all programs time, and a sandbox may forbid it.
#pragma once

#include "homed/sched/starts.h"

namespace omig {

class ChildWatch {
 public:
  ChildWatch(Daemon& daemon, Starts& starts) : d_(daemon), starts_(starts) {}

  // Call this after each scan.
  void review();

 private:
  struct Newcomer {
    i64 found_ms = 0;
    u64 cpu_ns = 0;  // It had this when it was last considered.
  };

  // Returns false if the process need not be considered again.
  bool consider(pid_t pid);
  // The successors of a placed child may be too short to wait for a scan.
  awaitable<void> poll_new_processes();

  Daemon& d_;
  Starts& starts_;
  i64 polls_until_ms_ = 0;  // It is 0 while nothing polls.
};

}  // namespace omig
