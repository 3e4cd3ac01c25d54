// SPDX-License-Identifier: Apache-2.0
// The running and recent jobs of one home, and their processes (docs/internals/jobs.md). The table reads nothing by
// itself: it is told what the kernel and the hosts have counted.
#pragma once

#include <sys/types.h>

#include <deque>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "lib/monitor/job_usage.h"

namespace omig::monitor {

struct JobRecord {
  uid_t uid = 0;
  pid_t pid = 0;        // This is its first process.
  u64 start_ticks = 0;  // This tells that process from others that have had its pid.
  pid_t proxy = 0;      // `omctl run --stats` waits for it in this process.
  std::string command;
  bool is_declared = false;  // `omctl run` has started it.
  bool is_partial = false;   // It is older than homed, so visits that had ended by then are missing.
  i64 began_ms = 0;
  i64 last_exit_ms = 0;
  size_t processes = 0;  // It runs as long as it has any.
  JobUsage usage;
};

struct JobMember {
  u64 job = 0;
  pid_t parent = 0;
  u64 start_ticks = 0;
  u64 own_us = 0, children_us = 0;  // The kernel's figures have been counted up to here.
  // These amounts were counted for descendants that have ended. Each appears in `children_us` in one piece, or never
  // if somebody else reaps that process.
  std::vector<u64> unreaped_us;
  u64 prepaid_us = 0;  // This much of them is deducted from the next rises of `children_us`.
  i64 exited_ms = 0;
  JobUsage unreported;  // Its host has told this of a visit that goes on.
  u64 reports = 0;
  i64 ask_host_at_ms = 0;
};

// What the kernel at home says of a process.
struct MemberSample {
  pid_t pid = 0, parent = 0;
  u64 own_us = 0, children_us = 0;
  bool has_ended = false;
};

class JobTable {
 public:
  static constexpr size_t kMostRecent = 200;

  struct UserTotal {
    u64 jobs = 0;
    JobUsage usage;
  };
  // This is new CPU time of a process, and of children that were never sampled.
  struct Gain {
    pid_t pid = 0;
    u64 job = 0, own_us = 0, children_us = 0;
  };

  explicit JobTable(std::string home) : home_(std::move(home)) {}

  // Returns the number of the new job, which a process must join at once.
  u64 begin(JobRecord job);
  // A process that is in another job leaves it. A job that has ended runs again.
  void join(pid_t pid, const JobMember& member, i64 now_ms);
  // Parents must have been read before their children, and stand before them. A process that has not run may be absent.
  std::vector<Gain> count(const std::vector<MemberSample>& samples, i64 now_ms);
  // Adds a host's report, which this user has delivered, to the job of the first known process of `lineage`.
  void report(uid_t uid, const std::vector<pid_t>& lineage, const JobUsage& usage);

  // Returns the jobs that the latest process with this pid has begun. Each `omctl run` in it begins one.
  std::set<u64> jobs_begun_by(pid_t pid) const;
  // A preloaded `omctl run --stats` is found like any other program, but only its command is a job to the user.
  bool is_only_proxy(const JobRecord& record) const;

  JobRecord* job(u64 id);
  JobMember* member(pid_t pid);
  const std::map<u64, JobRecord>& jobs() const { return jobs_; }
  const std::map<pid_t, JobMember>& members() const { return members_; }
  const std::deque<u64>& recent() const { return recent_; }  // The last to end is the last.
  const std::map<uid_t, UserTotal>& forgotten() const { return forgotten_; }

 private:
  Gain advance(const MemberSample& sample);
  void leave(u64 id, i64 at_ms);
  void forget(u64 id);

  std::string home_;
  u64 last_id_ = 0;
  std::map<u64, JobRecord> jobs_;
  std::map<pid_t, JobMember> members_;
  std::deque<u64> recent_;
  std::map<uid_t, UserTotal> forgotten_;
};

}  // namespace omig::monitor
