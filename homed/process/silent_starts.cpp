// SPDX-License-Identifier: Apache-2.0
#include "homed/process/silent_starts.h"

#include <algorithm>
#include <utility>

#include "lib/os/cpu_clock.h"

namespace omig {

bool SilentStarts::poll(i64 now_ms) {
  constexpr pid_t kMostProbes = 4'096, kFirstReusedPid = 300;
  const pid_t before = std::exchange(newest_, newest_pid());
  const pid_t first = std::max(newest_ < before ? kFirstReusedPid : before + 1, newest_ - kMostProbes);
  for (pid_t pid = first; pid <= newest_; ++pid) newcomers_[pid] = {};
  bool stands_out = false;
  for (auto it = newcomers_.begin(); it != newcomers_.end();) {
    auto& [pid, newcomer] = *it;
    const std::optional<u64> cpu_ns = process_cpu_ns(pid);
    // The latest pids may have been given out before their processes can be seen.
    constexpr pid_t kMostUnfinishedForks = 8;
    const bool may_appear = !std::exchange(newcomer.is_polled, true) && pid > newest_ - kMostUnfinishedForks;
    const bool has_ended = !cpu_ns && !may_appear, is_known = processes_.all().contains(pid);
    if (has_ended && !is_known) processes_.churn.note_end(0, now_ms);
    if (cpu_ns && !is_known && processes_.churn.stands_out(*cpu_ns, now_ms))
      stands_out = !std::exchange(newcomer.has_stood_out, true) || stands_out;
    it = has_ended || is_known ? newcomers_.erase(it) : std::next(it);
  }
  return stands_out;
}

double SilentStarts::load() const {
  return static_cast<double>(std::ranges::count_if(newcomers_, [&](const auto& each) {
    const std::optional<ProcStat> stat = process_cpu_ns(each.first) ? read_stat(each.first) : std::nullopt;
    return stat && stat->state == 'R' && processes_.has_known_ancestor(*stat);
  }));
}

std::vector<pid_t> SilentStarts::known_with_new_program() const {
  std::vector<pid_t> pids;
  for (const auto& [pid, p] : processes_.all()) {
    // A scan does not note a new program, so one that has run before it may have one too.
    if (!p.has_run && process_cpu_ns(pid) == p.idle_at_cpu_ns) continue;
    if (const std::optional<ProcStat> stat = read_stat(pid); stat && processes_.has_unhandled_start(pid, *stat))
      pids.push_back(pid);
  }
  return pids;
}

std::vector<pid_t> SilentStarts::take_candidates() {
  std::vector<pid_t> pids = known_with_new_program();
  for (auto& [pid, newcomer] : newcomers_)
    if (const auto cpu_ns = process_cpu_ns(pid); cpu_ns && std::exchange(newcomer.taken_at_cpu_ns, cpu_ns) != cpu_ns)
      pids.push_back(pid);
  return pids;
}

}  // namespace omig
