// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/job_obstacles.h"

#include <algorithm>

#include "homed/sched/scheduler.h"
#include "lib/base/printable.h"

namespace omig::monitor {
namespace {

constexpr const char* kNotWorthIt = "no move seemed worth its cost, although a node was idle (see omctl why)";

// Equal programs must have equal reasons, or none of them would amount to enough to be named.
std::string without_numbers(std::string reason) {
  constexpr std::string_view kDigits = "0123456789", kRate = " times a second";
  if (const size_t end = reason.find(": "); reason.starts_with("process ") && end != std::string::npos)
    reason.erase(0, end + 2);
  if (const size_t end = reason.find(kRate); end != std::string::npos && end != 0) {
    const size_t begin = reason.find_last_not_of(kDigits, end - 1) + 1;
    reason.replace(begin, end + kRate.size() - begin, "too often");
  }
  if (const size_t begin = reason.find("with process "); begin != std::string::npos)
    reason.replace(begin, reason.find_first_not_of(kDigits, reason.find_first_of(kDigits, begin)) - begin,
                   "with another process");
  if (constexpr std::string_view kMapping = "mapping "; reason.contains(kMapping)) {
    const size_t begin = reason.find(kMapping) + kMapping.size();
    const std::string range = reason.substr(begin, reason.find_first_not_of("0123456789abcdef-", begin) - begin);
    if (range.contains('-')) reason.erase(begin - 1, range.size() + 1);
  }
  return reason.starts_with("it is traced by ") ? "it is traced" : reason;
}

}  // namespace

JobObstacles::JobObstacles(Daemon& daemon) : d_(daemon) {
  double runnable = d_.other_work.threads() + d_.processes.unexamined_load;
  for (const auto& [pid, process] : d_.processes.all()) runnable += process.meter.demand();
  for (const auto& [key, guest] : d_.visitors.all()) runnable += guest.meter.demand();
  is_crowded_ = runnable > std::max(d_.config.cpus, 1.0) + 0.5;
  bool has_peer = false;
  for (const auto& [id, seen] : d_.window.all()) {
    if (!within_reach(d_, seen, now_ms()) || !seen.entry.accepts) continue;
    has_peer = true;
    has_idle_peer_ = has_idle_peer_ || seen.entry.load() + 0.5 < std::max(seen.entry.cpus, 1.0);
  }
  if (!has_peer)
    of_node_ = "no other node took guests (see omctl status)";
  else if (d_.settings.keeps_own_programs())
    of_node_ = "this node was set to keep its programs (see omctl status)";
  else if (!d_.config.balance)
    of_node_ = "automatic moves were off (omctl set balance on)";
}

std::string JobObstacles::of_process(const Process& process) const {
  if (!process.refusal.empty()) return without_numbers(process.refusal);
  // The lock itself is named for all its programs together.
  if (process.job.locked) return without_numbers(process.came_home_for);
  if (process.job.kind == cluster::JobKind::io) return "it was started with --kind io";
  if (!of_node_.empty() || !is_crowded_ || !has_idle_peer_) return "";
  if (!process.came_home_for.empty()) return without_numbers(process.came_home_for);
  if (process.meter.demand() > std::max(d_.config.cpus, 1.0) + 0.5) return "all threads of a process run on one node";
  if (interactive(process, now_ms())) return "it seemed to be interactive";
  constexpr u64 kTooYoung_ms = 100;  // Such a program is counted among those that have ended too soon.
  return process.age_ms < kTooYoung_ms ? "" : kNotWorthIt;
}

void JobObstacles::book(const JobTable::Gain& gain, JobRecord* job) const {
  constexpr size_t kLongestReason = 200;
  JobUsage usage;
  const auto known = d_.processes.all().find(gain.pid);
  const Process* const process = known != d_.processes.all().end() ? &known->second : nullptr;
  const bool belongs_elsewhere =
      process != nullptr && !process->job.node.empty() && process->job.node != d_.config.name;
  // A deputy's time, and that of programs on their way to a node, is the price of being away.
  const bool is_deputy = process != nullptr && process->refusal.empty() &&
                         (process->where != Where::home || (belongs_elsewhere && process->came_home_for.empty()));
  u64 rest_us = (is_deputy ? 0 : gain.own_us) + gain.children_us;
  if (!is_crowded_) usage.uncrowded_us = rest_us;
  const std::string reason = process != nullptr && !is_deputy && process->uid == job->uid ? of_process(*process) : "";
  if (const auto stat = reason.empty() ? std::nullopt : read_raw_stat(gain.pid)) {
    const std::string program = printable(stat->name);
    // A refusal shows only at an attempt, but it would have met the earlier ones too.
    const bool is_lasting = !process->refusal.empty() && !process->refusal.contains("busy: ");
    const auto before = job->usage.stayed_us.extract({program, is_lasting ? kNotWorthIt : ""});
    usage.stayed_us[{program, printable(reason, kLongestReason)}] = gain.own_us + (before ? before.mapped() : 0);
    rest_us = gain.children_us;
  }
  const bool is_locked_here = process != nullptr && process->job.locked && !belongs_elsewhere;
  const std::string common = is_locked_here                  ? "they were locked there"
                             : !of_node_.empty()             ? of_node_
                             : is_crowded_ && has_idle_peer_ ? "they ended too soon to be moved"
                                                             : "";
  if (rest_us != 0 && !common.empty()) usage.stayed_us[{"", common}] = rest_us;
  job->usage.add(usage);
}

}  // namespace omig::monitor
