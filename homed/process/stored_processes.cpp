// SPDX-License-Identifier: Apache-2.0
#include "homed/process/stored_processes.h"

#include <algorithm>

#include "homed/process/processes.h"
#include "homed/process/sampling.h"
#include "lib/base/fields.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"
#include "lib/os/log.h"

namespace omig {
namespace {

using Json = nlohmann::json;

// A state directory that a user has named may outlast a reboot, after which pids and start times repeat.
std::string boot_id() { return read_file("/proc/sys/kernel/random/boot_id"); }

}  // namespace

StoredProcesses::StoredProcesses(const std::string& state_dir) : path_(state_dir + "/processes.json") {
  constexpr size_t kMostBytes = 64 << 20;
  const Json file = Json::parse(read_text_file(path_, kMostBytes).value_or(""), nullptr, false);
  if (!file.is_object() || text_field(file, "boot") != boot_id()) return;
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
  Entries entries = awaited_;
  const auto has_job = [&](pid_t pid) { return processes.contains(pid) && processes.at(pid).job != cluster::Job(); };
  // One that is left out would take its parent's job after a restart.
  for (const auto& [pid, process] : processes)
    if (age_ms_of(process.start_ticks) >= kShortLife_ms || has_job(pid) || has_job(process.parent_pid) ||
        stored_.contains({pid, process.start_ticks}))
      entries[{pid, process.start_ticks}] = {process.job, process.job_said};
  const auto is_stored = [&](const auto& each) {
    const auto found = stored_.find(each.first);
    return found != stored_.end() && found->second == each.second;
  };
  if (std::ranges::all_of(entries, is_stored)) return;
  stored_ = std::move(entries);
  Json file{{"boot", boot_id()}};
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
