// SPDX-License-Identifier: Apache-2.0
#include "homed/process/stored_processes.h"

#include <algorithm>
#include <ranges>

#include "homed/process/processes.h"
#include "homed/process/sampling.h"
#include "lib/base/fields.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"
#include "lib/os/log.h"

namespace omig {
namespace {

using Json = nlohmann::json;

constexpr int kVersion = 1;  // A file without the key is of this version too.

}  // namespace

StoredProcesses::StoredProcesses(const std::string& state_dir) : path_(state_dir + "/processes.json") {
  constexpr size_t kMostBytes = 64 << 20;
  const Json file = Json::parse(read_text_file(path_, kMostBytes).value_or(""), nullptr, false);
  if (!file.is_object() || field(file, "version", kVersion) != kVersion) return;
  // A state directory that a user has named may outlast a reboot, after which pids and start times repeat.
  if (text_field(file, "boot") != boot_id()) return;
  for (const Json& each : file.value("processes", Json::array()))
    awaited_[{field<pid_t>(each, "pid", 0), field<u64>(each, "start_ticks", 0)}] = {
        cluster::job_from(text_field(each, "job")), text_field(each, "job_said")};
  stored_ = awaited_;
}

const StoredProcesses::Entry* StoredProcesses::find(pid_t pid, u64 start_ticks) const {
  const auto found = awaited_.find({pid, start_ticks});
  return found == awaited_.end() ? nullptr : &found->second;
}

void StoredProcesses::expect(pid_t pid, std::string job_said) {
  if (const auto stat = read_raw_stat(pid))
    awaited_[{pid, stat->start_ticks}] = {cluster::job_from(job_said), std::move(job_said)};
}

void StoredProcesses::store(const std::map<pid_t, Process>& processes) {
  constexpr u64 kShortLife_ms = 1'000;  // Such programs would have the file written all the time.
  std::erase_if(awaited_, [&](const auto& each) {
    const auto [pid, start_ticks] = each.first;
    return processes.contains(pid) || read_raw_stat(pid).value_or(ProcStat()).start_ticks != start_ticks;
  });
  const auto has_job = [&](pid_t pid) { return processes.contains(pid) && processes.at(pid).job != cluster::Job(); };
  // One that is left out would take its parent's job after a restart.
  auto kept = processes | std::views::values | std::views::filter([&](const Process& p) {
                return stored_.contains({p.pid, p.start_ticks}) || age_ms_of(p.start_ticks) >= kShortLife_ms ||
                       has_job(p.pid) || has_job(p.parent_pid);
              });
  const auto is_stored = [&](const Entries::key_type& key, const auto& now) {
    const auto found = stored_.find(key);
    return found != stored_.end() && found->second.job == now.job && found->second.job_said == now.job_said;
  };
  if (std::ranges::all_of(awaited_, [&](const auto& each) { return is_stored(each.first, each.second); }) &&
      std::ranges::all_of(kept, [&](const Process& p) { return is_stored({p.pid, p.start_ticks}, p); }))
    return;
  stored_ = awaited_;
  for (const Process& p : kept) stored_[{p.pid, p.start_ticks}] = {p.job, p.job_said};
  Json file{{"version", kVersion}, {"boot", boot_id()}};
  for (const auto& [key, entry] : stored_)
    file["processes"].push_back({{"pid", key.first},
                                 {"start_ticks", key.second},
                                 {"job", cluster::text_of(entry.job)},
                                 {"job_said", entry.job_said}});
  if (!replace_file_for_now(path_, file.dump(-1, ' ', false, Json::error_handler_t::replace)) &&
      !std::exchange(has_failed_, true))
    log("cannot write {}: {}; a restart of homed may undo the locks of running programs", path_, error_text());
}

}  // namespace omig
