// SPDX-License-Identifier: Apache-2.0
// The memory that this process can use: the machine's, or the tightest limit of its cgroup and that one's ancestors.
#pragma once

#include <string>

#include "lib/base/types.h"

namespace omig {

struct Memory {
  u64 free_bytes = 0;       // This includes page cache that can be dropped, as MemAvailable does.
  u64 real_free_bytes = 0;  // This does not.
  u64 total_bytes = 0;
  double stalled = 0;  // Some task has waited for memory in this share of the last ten seconds, by PSI.
  bool has_psi = false;
  u64 refaults = 0;  // Without PSI, this counts the evicted pages that were needed again.
};

// Tests put a `root` before each path.
Memory memory_now(const std::string& root = "");

}  // namespace omig
