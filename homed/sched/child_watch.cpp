// SPDX-License-Identifier: Apache-2.0
#include "homed/sched/child_watch.h"

#include <map>

#include "lib/os/cpu_clock.h"

namespace omig {
namespace {

constexpr i64 kYoungMs = 3'000;
constexpr u64 kBeforeExecNs = 3'000'000;  // A child that is to execute a program has done so within this CPU time.

// A program that has run for long may have much memory, which only balancing allows for.
bool is_new(const Process& p) {
  return p.program.empty() && p.moves == 0 && p.where == Where::home && (p.is_fork || p.age_ms < kYoungMs);
}

}  // namespace

void ChildWatch::review() {
  std::vector<pid_t> running;
  for (const auto& [pid, p] : d_.processes.all())
    if (is_new(p) && p.has_run && (p.state == 'R' || p.threads > 1)) running.push_back(pid);
  for (const pid_t pid : running) consider(pid);
}

bool ChildWatch::consider(pid_t pid) {
  if (const auto known = d_.processes.all().find(pid); known != d_.processes.all().end() && !is_new(known->second))
    return false;
  if (process_cpu_ns(pid) < kBeforeExecNs) return true;
  const std::optional<ProcStat> stat = read_stat(pid);
  if (!stat || !(d_.processes.all().contains(pid) || d_.processes.has_known_ancestor(*stat))) return false;
  // The first thread of a Go program often sleeps while the others compute.
  if (stat->is_fork ? stat->state != 'R' : stat->cpu_ticks == 0 || runnable_threads(pid, *stat) == 0) return true;
  const Process* const child =
      stat->is_fork || d_.processes.lacks_library(pid, *stat) ? d_.processes.look_at(pid, now_ms(), false) : nullptr;
  if (child == nullptr || !is_new(*child)) return false;
  // One that has executed its program since the last scan still has its parent's name there.
  if (child->is_fork != stat->is_fork) return true;
  if (starts_.begin_run(pid) && std::exchange(polls_until_ms_, now_ms() + kYoungMs) == 0)
    spawn(d_, "watching for children", poll_new_processes());
  return false;
}

// They are found by their pids, because each may have a new parent, such as a shell or a compiler's driver.
awaitable<void> ChildWatch::poll_new_processes() {
  constexpr milliseconds kPeriod{15};
  constexpr pid_t kMostPerPeriod = 256;
  asio::steady_timer timer(d_.io);
  std::map<pid_t, Newcomer> newcomers;
  pid_t after = 0;  // The first period also covers that child's elder siblings.
  for (milliseconds took{}; now_ms() < polls_until_ms_;) {
    co_await net::pause(timer, kPeriod + took);
    const i64 began_ms = now_ms();
    const pid_t newest = newest_pid();
    for (pid_t pid = std::max(std::exchange(after, newest), newest - kMostPerPeriod) + 1; pid <= newest; ++pid)
      newcomers[pid] = {began_ms};
    for (auto it = newcomers.begin(); it != newcomers.end();) {
      auto& [pid, seen] = *it;
      const std::optional<u64> cpu_ns = began_ms < seen.found_ms + kYoungMs ? process_cpu_ns(pid) : std::nullopt;
      // A pid is given out before its process can be seen.
      const bool stays =
          cpu_ns ? std::exchange(seen.cpu_ns, *cpu_ns) == *cpu_ns || consider(pid) : seen.found_ms == began_ms;
      it = stays ? std::next(it) : newcomers.erase(it);
    }
    took = milliseconds(now_ms() - began_ms);
  }
  polls_until_ms_ = 0;
}

}  // namespace omig
