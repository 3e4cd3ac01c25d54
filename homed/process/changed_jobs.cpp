// SPDX-License-Identifier: Apache-2.0
#include "homed/process/changed_jobs.h"

#include <fmt/format.h>

#include "homed/process/processes.h"
#include "homed/process/sampling.h"
#include "lib/base/fields.h"
#include "lib/os/error_text.h"
#include "lib/os/file.h"
#include "lib/os/log.h"

namespace omig {
namespace {

using Json = nlohmann::json;

std::string key_of(const Process& process) { return fmt::format("{}.{}", process.pid, process.start_ticks); }

// A state directory that a user has named may outlast a reboot, after which pids and start times repeat.
std::string boot_id() { return read_file("/proc/sys/kernel/random/boot_id"); }

}  // namespace

ChangedJobs::ChangedJobs(const std::string& state_dir) : path_(state_dir + "/changed-jobs.json") {
  constexpr size_t kMostBytes = 64 << 20;
  const Json file = Json::parse(read_text_file(path_, kMostBytes).value_or(""), nullptr, false);
  if (!file.is_object() || text_field(file, "boot") != boot_id() || !file.value("jobs", Json()).is_object()) return;
  stored_ = earlier_ = file["jobs"];
  earlier_at_ms_ = field<u64>(file, "at_ms", 0);
}

void ChangedJobs::restore(Process& process) const {
  if (earlier_.empty()) return;
  const cluster::Job of_environment = cluster::job_from(process.job_said);
  const auto entry = earlier_.find(key_of(process));
  if (entry == earlier_.end()) {
    // A child that is older than its parent's change has not inherited that.
    if (ticks_to_ms(process.start_ticks) < earlier_at_ms_) process.job = of_environment;
  } else if (process.job_said.empty() || cluster::job_from(text_field(*entry, "environment")) == of_environment) {
    process.job = cluster::job_from(text_field(*entry, "job"));
  }
}

void ChangedJobs::store(const std::map<pid_t, Process>& processes) {
  Json jobs = Json::object();
  for (const auto& [pid, process] : processes)
    if (const cluster::Job of_environment = cluster::job_from(process.job_said); process.job != of_environment)
      jobs[key_of(process)] = {{"environment", cluster::text_of(of_environment)},
                               {"job", cluster::text_of(process.job)}};
  if (jobs == stored_) return;
  stored_ = std::move(jobs);
  const Json file{{"boot", boot_id()}, {"at_ms", age_ms_of(0)}, {"jobs", stored_}};
  if (!replace_file_for_now(path_, file.dump(-1, ' ', false, Json::error_handler_t::replace)))
    log("cannot write {}: {}; a restart of homed would undo the locks of running programs", path_, error_text(errno));
}

}  // namespace omig
