// SPDX-License-Identifier: Apache-2.0
// Finds forked children that compute without an exec, so that they are placed like new programs. They do not announce
// themselves: a call in the child of every fork would cost all programs time, and a sandbox may forbid it.
#pragma once

#include <map>

#include "homed/sched/starts.h"

namespace omig {

class ForkWatch {
 public:
  ForkWatch(Daemon& daemon, Starts& starts) : d_(daemon), starts_(starts) {}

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
