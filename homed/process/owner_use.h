// SPDX-License-Identifier: Apache-2.0
// Estimates how much of this node's CPUs its own users would use if there were no guests (the setting owner_load).
#pragma once

#include <sys/types.h>

#include <map>

#include "lib/base/types.h"

namespace omig {

struct Daemon;

class OwnerUse {
 public:
  // Returns percent of all CPUs.
  double percent(const Daemon& daemon);

 private:
  void sample_hosts(const Daemon& daemon);

  std::map<pid_t, u64> ticks_;  // Each host has used these, together with all its present and ended descendants.
  i64 sampled_ms_ = 0;
  double hosts_cpus_ = 0;
};

}  // namespace omig
