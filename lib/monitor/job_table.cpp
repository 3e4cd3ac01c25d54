// SPDX-License-Identifier: Apache-2.0
#include "lib/monitor/job_table.h"

#include <algorithm>

namespace omig::monitor {

JobRecord* JobTable::job(u64 id) {
  const auto found = jobs_.find(id);
  return found == jobs_.end() ? nullptr : &found->second;
}

JobMember* JobTable::member(pid_t pid) {
  const auto found = members_.find(pid);
  return found == members_.end() ? nullptr : &found->second;
}

u64 JobTable::begin(JobRecord job) {
  jobs_.emplace(++last_id_, std::move(job));
  return last_id_;
}

void JobTable::join(pid_t pid, const JobMember& member, i64 now_ms) {
  if (jobs_.at(member.job).processes++ == 0) std::erase(recent_, member.job);
  if (const auto [known, is_new] = members_.try_emplace(pid, member); !is_new)
    leave(std::exchange(known->second.job, member.job), now_ms);
}

JobTable::Gain JobTable::advance(const MemberSample& sample) {
  JobMember& process = members_.at(sample.pid);
  const auto rise = [](u64& counted, u64 now) { return now > counted ? now - std::exchange(counted, now) : 0; };
  const u64 reaped_us = rise(process.children_us, sample.children_us);
  const u64 known_us = std::min(reaped_us, process.prepaid_us);
  process.prepaid_us -= known_us;
  if (sample.parent != 0) process.parent = sample.parent;
  return {sample.pid, process.job, rise(process.own_us, sample.own_us), reaped_us - known_us};
}

std::vector<JobTable::Gain> JobTable::count(const std::vector<MemberSample>& samples, i64 now_ms) {
  std::vector<Gain> gains;
  for (size_t i = samples.size(); i-- > 0;) {
    const Gain gain = advance(samples[i]);
    JobUsage& usage = jobs_.at(gain.job).usage;
    if (gain.own_us + gain.children_us != 0) {
      usage.cpu_us[home_] += gain.own_us + gain.children_us;
      gains.push_back(gain);
    }
    if (!samples[i].has_ended) continue;
    const JobMember ended = std::move(members_.extract(gain.pid).mapped());
    // The kernel adds all of it to the figure of the parent, which may be in another job.
    if (JobMember* const parent = member(ended.parent))
      parent->prepaid_us += ended.own_us + ended.children_us + ended.prepaid_us;
    usage.add(ended.unreported);  // It was killed or lost, so no report will come.
    leave(ended.job, ended.exited_ms != 0 ? ended.exited_ms : now_ms);
  }
  return gains;
}

void JobTable::report(uid_t uid, const std::vector<pid_t>& lineage, const JobUsage& usage) {
  const auto known = std::ranges::find_if(lineage, [&](pid_t pid) { return members_.contains(pid); });
  if (known == lineage.end()) return;
  JobMember& process = members_.at(*known);
  JobRecord& record = jobs_.at(process.job);
  if (record.uid != uid) return;
  record.usage.add(usage);
  if (known != lineage.begin()) return;
  process.unreported = {};
  ++process.reports;
}

void JobTable::leave(u64 id, i64 at_ms) {
  // With LD_PRELOAD in a shell's environment, every `ls` is a job.
  constexpr u64 kNotable_us = 100'000;
  JobRecord& record = jobs_.at(id);
  record.last_exit_ms = std::max({record.last_exit_ms, record.began_ms, at_ms});
  if (--record.processes != 0) return;
  if (!record.is_declared && record.usage.moves == 0 && record.usage.total_cpu_us() < kNotable_us) return forget(id);
  recent_.push_back(id);
  if (recent_.size() <= kMostRecent) return;
  // One user's many jobs must not push out those of the others.
  std::map<uid_t, size_t> counts;
  for (const u64 each : recent_) ++counts[jobs_.at(each).uid];
  const auto oldest = std::ranges::max_element(recent_, {}, [&](u64 each) { return counts[jobs_.at(each).uid]; });
  forget(*oldest);
  recent_.erase(oldest);
}

void JobTable::forget(u64 id) {
  const JobRecord record = std::move(jobs_.extract(id).mapped());
  UserTotal& total = forgotten_[record.uid];
  // A preloaded `omctl run` is a job for a moment, until it declares the real one.
  if (record.is_declared || !members_.contains(record.pid)) ++total.jobs;
  total.usage.add(record.usage);
}

}  // namespace omig::monitor
