// SPDX-License-Identifier: Apache-2.0
// Finds children that compute and do not announce themselves, so that they are placed like other new programs. Static
// programs do not load libomig.so. A call in the child of every fork would cost all programs time, and a sandbox may
// forbid it.
#pragma once

#include <map>

#include "homed/sched/starts.h"

namespace omig {

class ChildWatch {
 public:
  ChildWatch(Daemon& daemon, Starts& starts) : d_(daemon), starts_(starts) {}

  // Call this after each scan.
  void review();

 private:
  void consider(pid_t pid);
  awaitable<void> poll_parents();

  Daemon& d_;
  Starts& starts_;
  std::map<pid_t, i64> polled_until_ms_;  // The children of these parents are too short to wait for a scan.
};

}  // namespace omig
