// SPDX-License-Identifier: Apache-2.0
#include "homed/process/pid_scanner.h"

#include <algorithm>
#include <cstdlib>
#include <utility>

#include "homed/process/proc.h"
#include "lib/os/cpu_clock.h"

namespace omig {

namespace {

// clone3(2) can choose a pid out of turn, and a slow fork shows its pid late. Only a listing finds those.
constexpr i64 kListEvery_ms = 30'000;
constexpr i64 kIgnoredFor_ms = 60'000;  // An ignored process is only asked whether it has ended.
constexpr pid_t kMaxProbes = 4'096;
// Where many other processes keep running, most are examined less often: of those that one scan finds to have run,
// this many wait one period, the next as many wait two, and so on.
constexpr i64 kBusyPerPeriod = 2;

}  // namespace

pid_t newest_pid() {
  const std::string text = read_kernel_file("/proc/sys/kernel/ns_last_pid").value_or("");
  return static_cast<pid_t>(std::strtol(text.c_str(), nullptr, 10));
}

std::vector<pid_t> PidScanner::possibly_new(i64 now_ms) {
  // A pid is given out before its process can be seen, so each range is probed by two scans.
  const pid_t after = std::exchange(earlier_last_pid_, std::exchange(last_pid_, newest_pid()));
  const bool in_order = 0 < after && after <= earlier_last_pid_ && earlier_last_pid_ <= last_pid_;
  if (!in_order || last_pid_ - after > kMaxProbes || now_ms >= list_at_ms_) {
    list_at_ms_ = now_ms + kListEvery_ms;
    return list_pids();
  }
  std::vector<pid_t> pids;
  for (pid_t pid = after + 1; pid <= last_pid_; ++pid) {
    if (!process_cpu_ns(pid)) continue;
    pids.push_back(pid);
    // The process that was examined under this pid may have ended since, and the pid been used again.
    if (pid > earlier_last_pid_) tracked_.erase(pid);
  }
  return pids;
}

bool PidScanner::may_have_busy_newcomer(const std::function<bool(u64)>& is_much) const {
  const pid_t newest = newest_pid();
  if (last_pid_ == 0 || newest < last_pid_ || newest - last_pid_ > kMaxProbes) return true;
  for (pid_t pid = last_pid_ + 1; pid <= newest; ++pid)
    if (const std::optional<u64> cpu_ns = process_cpu_ns(pid); cpu_ns && is_much(*cpu_ns)) return true;
  return false;
}

void PidScanner::retry(pid_t pid) {
  if (const auto it = tracked_.find(pid); it != tracked_.end()) it->second.cpu_ns.reset();
}

std::vector<pid_t> PidScanner::due(i64 now_ms, const std::function<bool(pid_t)>& is_ours, bool expects_own) {
  for (const pid_t pid : possibly_new(now_ms)) {
    if (is_ours(pid)) continue;
    const auto [process, is_new] = tracked_.try_emplace(pid);
    if (expects_own && !process->second.examined) process->second.check_at_ms = 0;
    if (!expects_own && is_new) process->second.check_at_ms = now_ms + kRecheck_ms;
  }
  for (size_t i = 0; expects_own && i < kIdlePerScan; ++i) {
    const auto next = std::find_if(tracked_.upper_bound(idle_cursor_), tracked_.end(),
                                   [](const auto& each) { return !each.second.is_ignored; });
    idle_cursor_ = next == tracked_.end() ? 0 : next->first;
    if (next != tracked_.end()) next->second.cpu_ns.reset();
  }
  std::vector<pid_t> pids;
  i64 busy = 0;
  for (auto it = tracked_.begin(); it != tracked_.end();) {
    auto& [pid, process] = *it;
    if (now_ms < process.check_at_ms) {
      ++it;
      continue;
    }
    const std::optional<u64> cpu_ns = process_cpu_ns(pid);
    if (!cpu_ns || is_ours(pid)) {
      it = tracked_.erase(it);
      continue;
    }
    if (process.is_ignored) {
      process.check_at_ms = now_ms + kIgnoredFor_ms;
      ++it;
      continue;
    }
    if (cpu_ns != process.cpu_ns) pids.push_back(pid);
    const i64 periods = process.cpu_ns && cpu_ns != process.cpu_ns ? 1 + busy++ / kBusyPerPeriod : 1;
    // A new process may be too young to judge, so it is examined twice. Those second times are spread by pid.
    if (process.examined) process.cpu_ns = cpu_ns;
    process.check_at_ms = now_ms + periods * kRecheck_ms - (process.examined ? 0 : pid % kRecheck_ms);
    process.examined = true;
    ++it;
  }
  return pids;
}

}  // namespace omig
