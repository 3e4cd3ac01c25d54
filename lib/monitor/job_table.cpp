// SPDX-License-Identifier: Apache-2.0
#include "lib/monitor/job_table.h"

#include <algorithm>
#include <utility>

namespace omig::monitor {
namespace {

// With LD_PRELOAD in a shell's environment, every `ls` is a job.
bool is_notable(const JobRecord& record) {
  constexpr u64 kNotable_us = 100'000;
  return record.is_declared || record.usage.moves != 0 || record.usage.total_cpu_us() >= kNotable_us;
}

// The list is bounded, because a parent that ignores SIGCHLD reaps nobody.
void expect_reaping(JobMember& parent, u64 us) {
  constexpr size_t kMostUnreaped = 64;
  if (parent.unreaped_us.size() < kMostUnreaped)
    parent.unreaped_us.push_back(us);
  else
    parent.prepaid_us += us;
}

// A rise that is smaller than a process' time cannot come from that process.
void note_reaping(JobMember& parent, u64 rise_us) {
  constexpr u64 kRounding_us = 20'000;  // The kernel rounds both user and system time down to ticks.
  const auto may_be_reaped = [&](u64 us) { return us <= rise_us + kRounding_us; };
  for (const u64 us : parent.unreaped_us)
    if (may_be_reaped(us)) parent.prepaid_us += us;
  std::erase_if(parent.unreaped_us, may_be_reaped);
}

}  // namespace

std::set<u64> JobTable::jobs_begun_by(pid_t pid) const {
  std::set<u64> ids;
  u64 start_ticks = 0;
  for (const auto& [id, record] : jobs_) {
    if (record.pid != pid) continue;
    if (std::exchange(start_ticks, record.start_ticks) != record.start_ticks) ids.clear();
    ids.insert(id);
  }
  return ids;
}

bool JobTable::is_only_proxy(const JobRecord& record) const {
  return !is_notable(record) && std::ranges::any_of(jobs_, [&](const auto& each) {
    return each.second.proxy == record.pid && each.second.start_ticks >= record.start_ticks;
  });
}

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
  note_reaping(process, reaped_us);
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
    // The kernel adds its time to the figure of the parent, which may be in another job. That includes the children
    // that it has reaped since its last sample, and nothing tells which those are.
    if (JobMember* const parent = member(ended.parent)) {
      expect_reaping(*parent, ended.own_us + ended.children_us);
      if (ended.prepaid_us != 0) expect_reaping(*parent, ended.prepaid_us);
      for (const u64 us : ended.unreaped_us) expect_reaping(*parent, us);
    }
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
  JobRecord& record = jobs_.at(id);
  record.last_exit_ms = std::max({record.last_exit_ms, record.began_ms, at_ms});
  if (--record.processes != 0) return;
  if (!is_notable(record)) return forget(id);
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
  if (record.is_declared || (!members_.contains(record.pid) && !is_only_proxy(record))) ++total.jobs;
  total.usage.add(record.usage);
}

}  // namespace omig::monitor
