// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/job_watch.h"

#include <algorithm>
#include <set>

#include "homed/monitor/job_list.h"
#include "homed/monitor/job_obstacles.h"
#include "homed/process/sampling.h"
#include "lib/base/printable.h"
#include "lib/os/cpu_clock.h"

namespace omig::monitor {
namespace {

// A zombie still has its figures, and they are final.
MemberSample read_member(pid_t pid, u64 start_ticks, std::optional<u64> own_ns) {
  const std::optional<ProcStat> stat = own_ns ? read_raw_stat(pid) : std::nullopt;
  if (!stat || stat->start_ticks != start_ticks) return {.pid = pid, .has_ended = true};
  return {pid, stat->ppid, own_ns.value_or(0) / 1000, 1000 * ticks_to_ms(stat->reaped_ticks),
          stat->state == 'X' || (stat->state == 'Z' && stat->threads <= 1)};
}

}  // namespace

JobWatch::JobWatch(Daemon& daemon) : d_(daemon), table_(daemon.config.name), timer_(daemon.io) {
  d_.processes.on_found = std::bind_front(&JobWatch::enrol, this);
  d_.processes.on_exit = [this](pid_t pid) {
    if (JobMember* const member = table_.member(pid)) member->exited_ms = now_ms();
  };
}

JobMember* JobWatch::member_for(const ProcStat& stat) {
  if (const JobMember* const member = table_.member(stat.pid);
      member != nullptr && member->start_ticks != stat.start_ticks)
    table_.count({{.pid = stat.pid, .has_ended = true}}, now_ms());
  return table_.member(stat.pid);
}

// The value is NUMBER.INCARNATION, because each homed counts from 1.
bool JobWatch::is_own_name(const std::string& name) const { return name.ends_with(fmt::format(".{}", d_.incarnation)); }

u64 JobWatch::job_named(const std::string& name, uid_t uid) {
  const auto known = aliases_.find({uid, name});
  const u64 id = known != aliases_.end() ? known->second : is_own_name(name) ? leading_integer<u64>(name) : 0;
  const JobRecord* const job = table_.job(id);
  return job != nullptr && job->uid == uid ? id : 0;
}

// Returns the job of the nearest known ancestor, or 0. The processes in between join it, because the CPU time of their
// descendants will pass through them.
u64 JobWatch::enrol_ancestors(pid_t parent) {
  constexpr size_t kMostGenerations = 64;
  std::vector<ProcStat> between;
  while (table_.member(parent) == nullptr) {
    const auto stat = parent > 1 && between.size() < kMostGenerations ? read_raw_stat(parent) : std::nullopt;
    if (!stat) return 0;
    parent = between.emplace_back(*stat).ppid;
  }
  const u64 id = table_.member(parent)->job;
  for (const ProcStat& each : between) table_.join(each.pid, {id, each.ppid, each.start_ticks}, now_ms());
  return id;
}

void JobWatch::enrol(const Process& process, const ProcStat& stat, const std::string& environment) {
  constexpr size_t kLongestName = 64;
  if (member_for(stat) != nullptr) return;
  u64 id = enrol_ancestors(stat.ppid);
  const std::string name = environment_variable(environment, kJobIdVariable).value_or("").substr(0, kLongestName);
  // An earlier homed's job stays apart from that of its ancestors, such as the `omctl run --stats` that waits for it.
  const bool is_earlier = !name.empty() && !is_own_name(name);
  const bool may_have_proxy = is_earlier && id != 0;
  if (id == 0 || is_earlier || table_.job(id)->uid != process.uid) id = job_named(name, process.uid);
  if (id == 0) {
    const bool has_proxy = may_have_proxy && read_raw_stat(stat.ppid).value_or(ProcStat()).name == "omctl";
    const i64 born_ms = process.sampled_ms - static_cast<i64>(process.age_ms);
    id = table_.begin({.uid = process.uid,
                       .pid = stat.pid,
                       .start_ticks = stat.start_ticks,
                       .proxy = has_proxy ? stat.ppid : 0,
                       .command = printable(stat.name),
                       .is_partial = born_ms < started_ms_,
                       .began_ms = born_ms});
    unnamed_.push_back(id);
    std::erase_if(aliases_, [&](const auto& each) { return table_.job(each.second) == nullptr; });
    if (!name.empty()) aliases_[{process.uid, name}] = id;
  }
  table_.join(stat.pid, {id, stat.ppid, stat.start_ticks}, now_ms());
  sample_again_soon(now_ms() - table_.job(id)->began_ms, table_.job(id)->processes);
}

Json JobWatch::answer_begin(const api::Request& request) {
  const std::optional<ProcStat> stat = read_raw_stat(request.asker.pid);
  if (!stat) return api::refuse(ErrorCode::no_process, "homed cannot see the process that asks");
  enrol_ancestors(stat->ppid);
  // The children that it has reaped must be known to have ended before its figure is read, or they would count twice.
  if (std::ranges::any_of(table_.members(), [&](const auto& each) { return each.second.parent == stat->pid; }))
    sample(Moment::any);
  // What the process has used so far is not this job's.
  const MemberSample before = read_member(stat->pid, stat->start_ticks, process_cpu_ns(stat->pid));
  if (member_for(*stat) != nullptr) {
    take_reports();  // It may have been away until it executed the program that asks.
    table_.count({before}, now_ms());
  }
  const u64 id = table_.begin({.uid = request.asker.uid,
                               .pid = stat->pid,
                               .start_ticks = stat->start_ticks,
                               .proxy = field(request.body, "has_proxy", false) ? stat->ppid : 0,
                               .command = printable(text_field(request.body, "command"), kLongestJobCommand),
                               .is_declared = true,
                               .began_ms = now_ms()});
  table_.join(stat->pid, {id, stat->ppid, stat->start_ticks, before.own_us, before.children_us}, now_ms());
  sample_again_soon(0, 1);
  return {{"ok", true}, {"id", id}, {"variable", fmt::format("{}.{}", id, d_.incarnation)}};
}

// A process that has not run has reaped nobody, so /proc is not read for it.
std::vector<MemberSample> JobWatch::read_members(Moment moment) {
  std::vector<std::pair<u64, pid_t>> by_age;
  for (const auto& [pid, member] : table_.members()) {
    const auto known = d_.processes.all().find(pid);
    if (moment == Moment::after_scan && known != d_.processes.all().end() && !known->second.has_run) continue;
    by_age.emplace_back(member.start_ticks, pid);
  }
  std::ranges::sort(by_age);
  std::vector<MemberSample> samples;
  for (const auto& [start_ticks, pid] : by_age)
    if (const auto ns = process_cpu_ns(pid); !ns || *ns / 1000 != table_.member(pid)->own_us)
      samples.push_back(read_member(pid, start_ticks, ns));
  return samples;
}

// An orphan gets a new parent without running, and its time will go to that one.
void JobWatch::follow_orphans(const std::vector<MemberSample>& samples) {
  std::set<pid_t> ended;
  for (const MemberSample& each : samples)
    if (each.has_ended) ended.insert(each.pid);
  if (ended.empty()) return;
  for (const auto& [pid, member] : table_.members()) {
    const auto stat = ended.contains(member.parent) ? read_raw_stat(pid) : std::nullopt;
    if (stat && stat->start_ticks == member.start_ticks) table_.member(pid)->parent = stat->ppid;
  }
}

void JobWatch::take_reports() {
  constexpr size_t kShortestReport = 32;  // This bounds the number of lines that are parsed.
  std::set<uid_t> users;
  for (const auto& [id, job] : table_.jobs())
    if (job.processes != 0) users.insert(job.uid);
  std::erase_if(readers_, [&](const auto& reader) { return !users.contains(reader.first); });
  for (const uid_t uid : users) {
    const std::string lines = readers_.try_emplace(uid, d_.config.state_dir, uid).first->second.read();
    for (const std::string_view line : split_at(lines, '\n')) {
      const Json report = line.size() < kShortestReport ? Json() : json_from(line);
      if (!report.contains("lineage")) continue;
      std::vector<pid_t> lineage;
      for (const Json& pid : report["lineage"])
        if (pid.is_number_unsigned()) lineage.push_back(pid.get<pid_t>());
      table_.report(uid, lineage, JobUsage::from_report(report));
    }
  }
}

// Most preloaded programs have ended by now, and are spared the reading of their command line.
void JobWatch::name_new_jobs() {
  std::vector<JobRecord*> jobs;
  std::vector<Question> questions;
  for (const u64 id : std::exchange(unnamed_, {})) {
    JobRecord* const job = table_.job(id);
    if (job == nullptr || table_.member(job->pid) == nullptr) continue;
    jobs.push_back(job);
    questions.push_back({Look::command, job->pid});
  }
  const std::vector<Answer> answers = d_.onlooker.ask(std::move(questions));
  for (size_t i = 0; i < jobs.size(); ++i)
    if (const std::string line = answers[i].value_or(""); !line.empty())
      jobs[i]->command = printable(line, kLongestJobCommand);
}

// A process' last report is written before it ends, so it is taken after the end is seen and before it is counted.
void JobWatch::sample(Moment moment) {
  const std::vector<MemberSample> samples = read_members(moment);
  if (samples.empty()) return;  // No deputy has run, so there is no new report either.
  take_reports();
  const JobObstacles obstacles(d_);
  for (const JobTable::Gain& gain : table_.count(samples, now_ms())) {
    JobRecord* const job = table_.job(gain.job);
    if (job == nullptr) continue;
    // Nobody knows what has held a process back before this homed first counted it.
    const JobMember* const member = table_.member(gain.pid);
    if (member == nullptr || member->start_ticks >= start_ticks_ || gain.own_us != member->own_us)
      obstacles.book(gain, job);
    if (job->processes != 0) sample_again_soon(now_ms() - job->began_ms, std::ssize(samples));
  }
  follow_orphans(samples);
  if (!unnamed_.empty()) name_new_jobs();
}

// What a job uses after its last sample is lost if its shell reaps it first. For a young job that would be a large
// part, so it is sampled between the scans while it computes.
void JobWatch::sample_again_soon(i64 age_ms, i64 running) {
  constexpr i64 kShortest_ms = 20, kScanPeriod_ms = 250, kSamplesPerAge = 30;
  const i64 period_ms = std::max({kShortest_ms * running, age_ms / kSamplesPerAge, 2 * std::ssize(table_.members())});
  if (period_ms >= kScanPeriod_ms) return;
  const auto due = std::chrono::steady_clock::now() + milliseconds(period_ms);
  if (std::exchange(is_timer_set_, true) && timer_.expiry() <= due) return;
  timer_.expires_at(due);
  timer_.async_wait([this](boost::system::error_code cancelled) {
    if (cancelled) return;
    is_timer_set_ = false;
    sample(Moment::any);
  });
}

// A guest that is killed or lost sends no report. So hosts are asked now and then, less often as a visit goes on.
void JobWatch::review() {
  constexpr i64 kFirstAfter_ms = 10'000;
  bool may_ask = true;
  const i64 now = now_ms();
  for (const auto& [pid, process] : d_.processes.all()) {
    JobMember* const member = table_.member(pid);
    if (member == nullptr) {  // Somebody has put it under omig by naming it.
      if (const auto stat = read_stat(pid)) enrol(process, *stat, "");
    } else if (process.where != Where::away || member->ask_host_at_ms == 0) {
      member->ask_host_at_ms = now + kFirstAfter_ms;
    } else if (now >= member->ask_host_at_ms && std::exchange(may_ask, false)) {
      const auto crowd_ms = 1'000 * std::ssize(table_.members());
      member->ask_host_at_ms = now + std::max({kFirstAfter_ms, static_cast<i64>(process.age_ms) / 20, crowd_ms});
      spawn(d_, "asking for a guest's usage", refresh_usage(pid));
    }
  }
  sample(Moment::after_scan);
}

awaitable<void> JobWatch::refresh_usage(pid_t pid) { co_await ask_host(pid); }

awaitable<bool> JobWatch::ask_host(pid_t pid) {
  constexpr milliseconds kTimeout{1'000};
  const auto process = d_.processes.all().find(pid);
  if (process == d_.processes.all().end() || table_.member(pid) == nullptr) co_return false;
  const HostAddress host{process->second.host, process->second.token};
  const u64 reports = table_.member(pid)->reports;
  const Json order = order_of("usage", pid);
  const std::optional<Json> answer = co_await d_.callbacks.command(host, order, kTimeout);
  // A report that has come meanwhile may include what the answer says.
  JobMember* const member = table_.member(pid);
  if (answer && answer->contains("usage") && member != nullptr && member->reports == reports)
    member->unreported = JobUsage::from_report(answer->at("usage"));
  co_return answer.has_value();
}

// If time runs out, the next request goes on with the guests that were left out.
awaitable<Json> JobWatch::answer_list(const api::Request& request) {
  constexpr i64 kTotalTimeout_ms = 1'000, kWithSilentNodes_ms = 3'000;
  sample(Moment::any);
  const Expected<std::set<u64>> only = wanted_jobs(table_, request.body);
  if (!only) co_return api::refuse(only.error().code, only.error().message);
  std::vector<pid_t> away;
  for (const auto& [pid, process] : d_.processes.all())
    if (const JobMember* const member = table_.member(pid);
        process.where == Where::away && member != nullptr && (only->empty() || only->contains(member->job)))
      away.push_back(pid);
  std::rotate(away.begin(), std::ranges::upper_bound(away, last_asked_), away.end());
  const i64 latest_ms = now_ms() + kWithSilentNodes_ms;
  i64 deadline_ms = now_ms() + kTotalTimeout_ms;
  std::set<std::string> incomplete;
  std::optional<pid_t> silent;
  // Nothing is missing of a guest that has ended or come home meanwhile.
  const auto node_of = [this](pid_t pid) -> std::optional<std::string> {
    const auto process = d_.processes.all().find(pid);
    if (process == d_.processes.all().end() || process->second.where != Where::away) return std::nullopt;
    return process->second.node;
  };
  for (const pid_t pid : away) {
    if (const i64 began_ms = now_ms(); began_ms < deadline_ms && !incomplete.contains(node_of(pid).value_or(""))) {
      last_asked_ = pid;
      const bool has_answered = co_await ask_host(pid);
      if (has_answered) continue;
      silent = pid;
      deadline_ms = std::min(deadline_ms + now_ms() - began_ms, latest_ms);  // A silent node takes no other's time.
    }
    if (const std::optional<std::string> node = node_of(pid)) incomplete.insert(*node);
  }
  if (silent && now_ms() < deadline_ms) last_asked_ = *silent;  // Its node's other hosts may answer.
  Json answer = list_jobs(table_, *only, request);
  answer["node"] = d_.config.name;
  answer["incomplete"] = incomplete;
  co_return answer;
}

}  // namespace omig::monitor
