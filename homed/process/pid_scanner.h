// SPDX-License-Identifier: Apache-2.0
// Chooses which of the machine's other processes homed examines to see whether they are its own.
//
// Listing /proc costs a microsecond per process and examining one a hundred, so neither is done for every process at
// every scan. New processes are found among the pids that the kernel has given out since the last scan. A process that
// was not ours is examined again when it has run, because it may have executed a preloaded program.
#pragma once

#include <sys/types.h>

#include <functional>
#include <map>
#include <optional>
#include <vector>

#include "lib/base/types.h"

namespace omig {

// Returns the pid that the kernel has given out last, or zero if it does not tell.
pid_t newest_pid();

class PidScanner {
 public:
  static constexpr i64 kRecheck_ms = 3'000;
  // A process can also become ours without running, when an ancestor does. Each scan examines this many idle ones.
  static constexpr size_t kIdlePerScan = 1;

  // Returns the processes to examine now, in ascending order. Those for which `is_ours` holds are not tracked.
  // Unless `expects_own` holds, a new process is examined only if it lasts until the next check.
  std::vector<pid_t> due(i64 now_ms, const std::function<bool(pid_t)>& is_ours, bool expects_own = true);
  // Returns false if no process that has started since the last scan has a CPU time, in nanoseconds, that `is_much`.
  bool may_have_busy_newcomer(const std::function<bool(u64)>& is_much) const;
  // The next scan treats the process as new.
  void reconsider(pid_t pid) { tracked_[pid] = {}; }
  // The process is examined again at its next check, even if it has not run.
  void retry(pid_t pid);
  // The process can never become ours, and is not examined again.
  void ignore(pid_t pid) { tracked_[pid].is_ignored = true; }
  // True for a process that is not ours, until a scan notices that it has ended.
  bool tracks(pid_t pid) const { return tracked_.contains(pid); }

 private:
  struct Tracked {
    bool examined = false;
    bool is_ignored = false;
    i64 check_at_ms = 0;
    std::optional<u64> cpu_ns;  // Its clock at the last examination but the first.
  };

  std::vector<pid_t> possibly_new(i64 now_ms);

  std::map<pid_t, Tracked> tracked_;
  pid_t last_pid_ = 0;          // The kernel's newest pid at the last scan.
  pid_t earlier_last_pid_ = 0;  // The same at the scan before that.
  i64 list_at_ms_ = 0;
  pid_t idle_cursor_ = 0;
};

}  // namespace omig
