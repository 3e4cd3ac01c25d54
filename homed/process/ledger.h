// SPDX-License-Identifier: Apache-2.0
// The ledger of CPU time used on other nodes (lib/image/usage.h): what the daemon does with it.
#pragma once

#include <dirent.h>
#include <sys/types.h>

#include <functional>
#include <limits>
#include <string>

#include "lib/image/ledger.h"

namespace omig {

// Removes the files of processes that are gone, those whose number another process has now, and what others than a
// process' user have made for it; and whatever is no file. Where all users write, somebody may make very many: so each
// sweep looks at a few, and the next one goes on from there.
class LedgerSweep {
 public:
  static constexpr int kMostAtOnce = 500;

  // It tells whether the file of a process that is gone is still needed.
  using IsNeeded = std::function<bool(pid_t)>;

  LedgerSweep(const std::string& state_dir, IsNeeded is_needed)
      : directory_(state_dir + "/usage"), is_needed_(std::move(is_needed)) {}
  ~LedgerSweep();
  LedgerSweep(const LedgerSweep&) = delete;
  LedgerSweep& operator=(const LedgerSweep&) = delete;

  // `booted_s`: when the machine was started, by the clock as it is now.
  void sweep(i64 booted_s = booted_at_s());
  static i64 booted_at_s();

 private:
  std::string directory_;
  IsNeeded is_needed_;
  DIR* at_ = nullptr;  // nullptr: it begins anew
  // The earliest that we have seen. A clock that is set forward (a network's time, late after the start) makes all
  // processes seem younger than the files that were written for them before.
  i64 booted_s_ = std::numeric_limits<i64>::max();
};

// Reads as much of a process' ledger as homed has time for.
std::vector<image::UsageRecord> ledger_of(const std::string& state_dir, pid_t pid, uid_t user = 0);
// What a process itself has used on other nodes, in visits that have ended.
u64 ledger_cpu_ms(const std::string& state_dir, pid_t pid);

}  // namespace omig
