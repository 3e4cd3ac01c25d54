// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/stay_recorder.h"

#include <sys/stat.h>

#include <algorithm>

#include "homed/process/foreign_guests.h"

namespace omig::monitor {

void StayRecorder::load(i64 last_alive_ms) {
  timeline_.load();
  std::vector<Stay> stale;
  for (const auto& [id, stay] : timeline_.stays()) {
    if (stay.ended_ms != 0) continue;
    Stay& open = stay.start_ticks != 0 ? own_[stay.pid] : guests_[{stay.home, stay.pid}];
    // The record of an end may have been damaged.
    if (open.id != 0) stale.emplace_back(open).ended_ms = stay.began_ms;
    open = stay;
  }
  for (Stay& stay : stale) timeline_.put(stay);
  // The hosts have not listed their guests yet, so each guest begins a new stay when they have.
  end_vanished(last_alive_ms);
}

void StayRecorder::review() {
  end_vanished(wall_clock_ms());
  for (const auto& [pid, process] : d_.processes.all())
    if (d_.moving.empty() || !d_.moving.contains({d_.config.name, pid})) follow(process, nullptr);
  for (const auto& [key, guest] : foreign_guests(d_)) follow(key, guest);
}

void StayRecorder::moved(pid_t pid, const MoveCause& cause) {
  if (const auto it = d_.processes.all().find(pid); it != d_.processes.all().end()) follow(it->second, &cause);
}

// Where all users may create files, only the mark that the process' own user has made counts.
bool StayRecorder::take_mark(const Stay& stay, const char* kind) const {
  if (stay.node == stay.home) return false;
  const std::string path = fmt::format("{}/usage/{}.{}", d_.config.state_dir, stay.pid, kind);
  struct stat mark{};
  if (lstat(path.c_str(), &mark) != 0) return false;
  unlink(path.c_str());
  return mark.st_uid == stay.uid || mark.st_uid == 0;
}

void StayRecorder::notify(const char* event, const Stay& stay, const char* outcome) {
  notifier_.notify(event, fmt::format("process {} of {} {} {}", stay.pid, stay.home, outcome, stay.node),
                   {{"pid", stay.pid},
                    {"uid", stay.uid.value_or(0)},
                    {"command", stay.command},
                    {"home", stay.home},
                    {"node", stay.node}});
}

bool StayRecorder::report_recovery(const Stay& stay) {
  if (!take_mark(stay, "recovered")) return false;
  ++guests_recovered_;
  notify("guest_recovered", stay, "continues from its checkpoint after it was lost on");
  return true;
}

void StayRecorder::end_vanished(i64 ended_ms) {
  const auto end = [&](Stay& stay) {
    stay.ended_ms = std::max(ended_ms, stay.began_ms);
    timeline_.put(stay);
  };
  for (auto it = own_.begin(); it != own_.end();) {
    Stay& stay = it->second;
    const auto process = d_.processes.all().find(stay.pid);
    if (process != d_.processes.all().end() && process->second.start_ticks == stay.start_ticks) {
      ++it;
      continue;
    }
    report_recovery(stay);
    stay.lost = take_mark(stay, "lost");
    end(stay);
    if (stay.lost) {
      ++guests_lost_;
      notify("guest_lost", stay, "was lost on");
    }
    it = own_.erase(it);
  }
  for (auto it = guests_.begin(); it != guests_.end();) {
    const bool is_here = d_.visitors.all().contains(it->first);
    if (!is_here) end(it->second);
    it = is_here ? std::next(it) : guests_.erase(it);
  }
}

// For a change of place that this node has not ordered.
MoveCause StayRecorder::infer_cause(const Process& process, bool has_previous) const {
  const bool is_home = process.where == Where::home;
  if (!has_previous) {
    const bool is_younger_than_homed = static_cast<i64>(process.age_ms) < now_ms() - started_ms_;
    if (is_home) return {process.moves == 0 ? "birth" : "unknown"};
    return {is_younger_than_homed ? "fork" : "unknown"};
  }
  if (is_home && process.moves == 0) return {"exec"};  // The anchor has gone with the old program.
  if (is_home && !process.came_home_for.empty()) return {"return", process.came_home_for};
  return {"remote"};
}

void StayRecorder::follow(const Process& process, const MoveCause* cause) {
  // A build starts thousands of programs that never leave, and they would push everything else out of the timeline.
  constexpr u64 kNotableCpu_ms = 2'000;
  if (process.where != Where::home && process.where != Where::away) return;
  const std::string& node = process.where == Where::away ? process.node : d_.config.name;
  const auto open = own_.find(process.pid);
  const bool has_previous = open != own_.end();
  if (has_previous && (open->second.node == node || open->second.start_ticks != process.start_ticks)) return;
  if (!has_previous && process.where == Where::home && process.cpu_ms < kNotableCpu_ms) return;

  const i64 now = wall_clock_ms();
  const i64 born_ms = now - static_cast<i64>(process.age_ms) - (now_ms() - process.sampled_ms);
  Stay stay{.home = d_.config.name, .pid = process.pid, .start_ticks = process.start_ticks, .uid = process.uid};
  stay.command = d_.processes.command_of(process, now_ms());
  const bool has_recovered = has_previous && report_recovery(open->second);
  if (has_previous || cause != nullptr) {
    Stay previous = has_previous ? open->second : stay;
    if (!has_previous) {
      previous.node = d_.config.name;
      previous.cause = "birth";
      previous.began_ms = born_ms;
    }
    previous.ended_ms = now;
    timeline_.put(previous);
    stay.from = previous.node;
  }
  const MoveCause why = cause != nullptr ? *cause : infer_cause(process, has_previous);
  stay.node = node;
  stay.cause = has_recovered && process.where == Where::home ? "recovery" : why.cause;
  stay.reason = why.reason;
  stay.freeze_ms = why.freeze_ms;
  stay.began_ms = why.cause == "birth" || why.cause == "fork" ? born_ms : now;
  timeline_.put(stay);
  own_[process.pid] = std::move(stay);
}

// Only what the guest's disclosure level allows is ever recorded.
void StayRecorder::follow(const VisitorKey& key, const Visitor& guest) {
  const u32 level = guest.job.disclosure;
  const auto open = guests_.find(key);
  if (level < cluster::kDiscloseNumber) {
    if (open == guests_.end()) return;
    timeline_.erase(open->second.id);
    guests_.erase(open);
    return;
  }
  const bool shows_user = level >= cluster::kDiscloseUser, shows_command = level >= cluster::kDiscloseAll;
  Stay& stay = open != guests_.end() ? open->second : guests_[key];
  if (stay.id != 0 && stay.uid.has_value() == shows_user && (shows_command || stay.command == "-")) return;
  if (stay.id == 0) {
    stay = {.home = key.home, .pid = key.pid, .node = d_.config.name, .cause = "guest"};
    stay.began_ms = wall_clock_ms() - std::min(static_cast<i64>(guest.since_ms), now_ms() - started_ms_);
  }
  stay.uid = shows_user ? std::optional(guest.uid) : std::nullopt;
  stay.command = shows_command ? guest.command : "-";
  timeline_.put(stay);
}

Json StayRecorder::answer_timeline(const Json& request, const Asker& asker) const {
  constexpr u32 kDay_s = 86'400;
  const i64 now = wall_clock_ms();
  const i64 since_ms = now - 1000 * i64{field<u32>(request, "span_s", kDay_s)};
  const size_t most = field<u32>(request, "n", Timeline::kMaxStays);
  const i32 pid = field<i32>(request, "pid", 0);
  const std::string home = field<std::string>(request, "home", d_.config.name);
  Json stays = Json::array();
  bool has_more = false;
  for (auto it = timeline_.stays().rbegin(); it != timeline_.stays().rend() && !has_more; ++it) {
    const Stay& stay = it->second;
    if ((stay.ended_ms != 0 && stay.ended_ms < since_ms) || (pid != 0 && (stay.pid != pid || stay.home != home)))
      continue;
    has_more = stays.size() == most;
    if (has_more) continue;
    stays.push_back(to_json(stay));
    if (may_administer(asker.uid) || stay.uid == asker.uid) continue;
    stays.back().erase("reason");  // It can name files and addresses that /proc does not show to everybody.
    stays.back()["command"] = without_arguments(stay.command);
  }
  std::reverse(stays.begin(), stays.end());
  return {{"ok", true}, {"node", d_.config.name}, {"now_ms", now}, {"stays", std::move(stays)}, {"more", has_more}};
}

}  // namespace omig::monitor
