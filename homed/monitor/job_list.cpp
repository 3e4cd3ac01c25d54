// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/job_list.h"

#include <algorithm>
#include <set>

#include "homed/daemon.h"
#include "homed/monitor/notifier.h"

namespace omig::monitor {
namespace {

// Other users get no reasons, which name files.
Json describe_job(u64 id, const JobRecord& job, const JobUsage& usage, const Asker& asker) {
  const bool is_running = job.processes != 0;
  const bool sees_all = may_administer(asker.uid) || asker.uid == job.uid;
  const i64 elapsed_ms = std::max<i64>(1, (is_running ? now_ms() : job.last_exit_ms) - job.began_ms);
  Json item{{"id", id},
            {"uid", job.uid},
            {"pid", job.pid},
            {"command", sees_all ? job.command : without_arguments(job.command)},
            {"state", is_running ? "running" : "ended"},
            {"processes", job.processes},
            {"partial", job.is_partial},
            {"began_ms", wall_clock_ms() - (now_ms() - job.began_ms)},
            {"elapsed_ms", elapsed_ms},
            {"cpus", static_cast<double>(usage.total_cpu_us()) / 1000 / static_cast<double>(elapsed_ms)}};
  item.update(usage.describe_cpu());
  if (sees_all) item.update(usage.describe_obstacles());
  return item;
}

}  // namespace

Expected<std::set<u64>> wanted_jobs(const JobTable& table, const Json& request) {
  if (!request.contains("id") && !request.contains("pid")) return std::set<u64>();
  const auto id = field<u64>(request, "id", 0);
  const auto pid = field<pid_t>(request, "pid", 0);
  const auto found = std::find_if(table.jobs().rbegin(), table.jobs().rend(),
                                  [&](const auto& job) { return job.first == id || job.second.pid == pid; });
  if (found != table.jobs().rend())
    return field(request, "every", false) ? table.jobs_begun_by(found->second.pid) : std::set{found->first};
  const std::string name = pid != 0 ? fmt::format("of process {}", pid) : std::to_string(id);
  return failure(ErrorCode::no_process, fmt::format("there is no running or recent job {} (see omctl jobs)", name));
}

Json list_jobs(const JobTable& table, const std::set<u64>& only, const api::Request& request) {
  const auto count = std::min<i64>(field<u32>(request.body, "n", JobTable::kMostRecent), std::ssize(table.recent()));
  const std::set<u64> latest(table.recent().end() - count, table.recent().end());
  std::map<u64, JobUsage> usages;
  for (const auto& [pid, member] : table.members()) usages[member.job].add(member.unreported);
  std::map<uid_t, JobTable::UserTotal> totals = table.forgotten();
  Json jobs = Json::array(), users = Json::array();
  for (const auto& [id, job] : table.jobs()) {
    JobUsage& usage = usages[id];
    usage.add(job.usage);
    const bool counts = !table.is_only_proxy(job);
    if (counts) ++totals[job.uid].jobs;
    totals[job.uid].usage.add(usage);
    if (only.empty() ? counts && (job.processes != 0 || latest.contains(id)) : only.contains(id))
      jobs.push_back(describe_job(id, job, usage, request.asker));
  }
  for (const auto& [uid, total] : totals) {
    users.push_back({{"uid", uid}, {"jobs", total.jobs}});
    users.back().update(total.usage.describe_cpu());
  }
  return {{"ok", true}, {"jobs", std::move(jobs)}, {"users", std::move(users)}};
}

}  // namespace omig::monitor
