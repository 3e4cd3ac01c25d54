// SPDX-License-Identifier: Apache-2.0
// Keeps the table of jobs up to date: finds each process' job, samples its CPU time, and takes the hosts' reports
// (docs/internals/jobs.md).
#pragma once

#include <map>
#include <string>

#include "homed/api/operation_table.h"
#include "homed/daemon.h"
#include "homed/monitor/report_reader.h"
#include "lib/monitor/job_table.h"

namespace omig::monitor {

class JobWatch {
 public:
  // Sets the hooks of the daemon's processes.
  explicit JobWatch(Daemon& daemon);
  JobWatch(const JobWatch&) = delete;
  JobWatch& operator=(const JobWatch&) = delete;

  // To be called after each scan of processes.
  void review();

  Json answer_begin(const api::Request& request);
  awaitable<Json> answer_list(const api::Request& request);

 private:
  JobMember* member_for(const ProcStat& stat);
  bool is_own_name(const std::string& name) const;
  u64 job_named(const std::string& name, uid_t uid);
  u64 enrol_ancestors(pid_t parent);
  void enrol(const Process& process, const ProcStat& stat, const std::string& environment);

  enum class Moment { after_scan, any };
  std::vector<MemberSample> read_members(Moment moment);
  void follow_orphans(const std::vector<MemberSample>& samples);
  void take_reports();
  void name_new_jobs();
  void sample(Moment moment);
  void sample_again_soon(i64 age_ms, i64 running);
  // Returns whether the host has answered.
  awaitable<bool> ask_host(pid_t pid);
  awaitable<void> refresh_usage(pid_t pid);

  Daemon& d_;
  JobTable table_;
  std::map<uid_t, ReportReader> readers_;
  // Running jobs have these names from an earlier homed, or from the job of another user that has started them.
  std::map<std::pair<uid_t, std::string>, u64> aliases_;
  std::vector<u64> unnamed_;
  asio::steady_timer timer_;
  bool is_timer_set_ = false;
  pid_t last_asked_ = 0;
  i64 started_ms_ = now_ms();
  u64 start_ticks_ = read_stat(getpid()).value_or(ProcStat()).start_ticks;
};

}  // namespace omig::monitor
