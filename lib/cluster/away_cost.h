// SPDX-License-Identifier: Apache-2.0
// What a process' calls cost when it is away, and whether that is more than its turn in the queue at home would cost.
//
// The sum that placement.h lowers would give up one process for the others' sake. But a job ends with its slowest
// process, and a worker that crawls holds up the others at their queues and locks. So these rules come first.
#pragma once

#include "lib/cluster/job.h"
#include "lib/cluster/load.h"

namespace omig::cluster {

inline constexpr double kLocalCall_s = 30e-6;  // A host answers a trapped call in this time, or in half on a fast PC.
inline constexpr double kByte_s = 8e-9;
inline constexpr double kWaitOnLan_s = 0.5e-3;  // This serves where no target has been chosen.
// Sockets and locks in shared memory show in no count of reads and writes, but their users keep sleeping.
inline constexpr double kWaitsPerSleep = 3;
// The child of a guest is born twice, and comes home to execute its program. That costs as much as this many waits.
inline constexpr u32 kWaitsPerChild = 60;

// These are either counts, or rates per second of the process' own work.
struct Calls {
  double waits = 0;  // The process waits for its home so often.
  double local = 0;  // Its host answers these.
  double bytes = 0;

  // `wait_s` is the time of one wait.
  double delay_s(double wait_s) const { return waits * wait_s + local * kLocalCall_s + bytes * kByte_s; }
  // Returns the CPU time that its home spends on them.
  double serving_s() const;
};

// Foresees what a process would do away from the reads and writes that it makes at home. Large ones are taken to be of
// files, and small ones to be messages, but for the share that is known to go to disks. With `all_wait`, none is
// answered by a host.
Calls calls_foreseen(double transfers, double bytes, bool all_wait, double share_to_disk = 0);
// Foresees its waits from how often it sleeps at home.
double waits_of_sleeps(double sleeps, double transfers, double bytes);

// Returns how many times slower a process may be on `away`, before it would do better in the queue at `home`. The load
// of `home` is without the process.
double tolerable_slowdown(const NodeLoad& home, const NodeLoad& away);
// Returns the same for one that is there already. It is compared with a home to which all `absent` have returned,
// itself included, because the queue there is short only as long as they stay away.
double tolerable_guest_slowdown(NodeLoad home, u32 absent, const NodeLoad& away);
bool belongs_at_home(const Calls& rates, double wait_s, double tolerable);

// How far a guest has fallen behind what it would have done at home. This is a cumulative sum that stops at zero, so a
// short burst of calls is forgiven, and hours of computing excuse no later crawl.
class Lag {
 public:
  struct Totals {
    Calls calls;
    double work_s = 0, elapsed_s = 0;
    double waited_s = 0;  // This may include the time for which its calls would have blocked at home too.
  };

  // Its user may have placed it, or have said what its calls count for.
  static bool applies_to(const Job& job) { return !job.locked && job.kind == JobKind::none; }

  // `wait_s` is the time of one wait for an idle home.
  void sample(const Totals& since_arrival, double wait_s, double tolerable);
  // A guest that cannot go home for long must not be sent there for what it did long ago.
  void limit(u64 rss_bytes);
  void forget() { lag_s_ = 0; }
  // Returns true once it has lost more than its way home and a later departure would cost.
  bool is_worth_a_return(u64 rss_bytes) const;

 private:
  Totals before_;
  double lag_s_ = 0;
};

// Returns the CPU time that it takes to come home and to leave again, which a return has to save.
double two_moves_s(u64 bytes);

}  // namespace omig::cluster
