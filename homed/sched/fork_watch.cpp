// SPDX-License-Identifier: Apache-2.0
#include "homed/sched/fork_watch.h"

#include "lib/os/cpu_clock.h"

namespace omig {

void ForkWatch::review() {
  std::vector<pid_t> forks;
  for (const auto& [pid, p] : d_.processes.all())
    if (p.is_fork && p.state == 'R') forks.push_back(pid);
  for (const pid_t pid : forks) consider(pid);
}

void ForkWatch::consider(pid_t pid) {
  constexpr u64 kBeforeExecNs = 3'000'000;  // A child that is to execute a program has done so within this CPU time.
  constexpr i64 kPolledForMs = 3'000;
  constexpr size_t kMostPolled = 16;
  const auto is_new = [](const Process& p) { return p.program.empty() && p.moves == 0 && p.where == Where::home; };
  if (const auto known = d_.processes.all().find(pid); known != d_.processes.all().end() && !is_new(known->second))
    return;
  const std::optional<ProcStat> stat = process_cpu_ns(pid) >= kBeforeExecNs ? read_stat(pid) : std::nullopt;
  const Process* const child =
      stat && stat->is_fork && stat->state == 'R' ? d_.processes.look_at(pid, now_ms(), false) : nullptr;
  if (child == nullptr || !is_new(*child) || !starts_.begin_run(pid) || polled_until_ms_.size() >= kMostPolled) return;
  const bool is_first = polled_until_ms_.empty();
  polled_until_ms_[stat->ppid] = now_ms() + kPolledForMs;
  if (is_first) spawn(d_, "watching for forks", poll_parents());
}

awaitable<void> ForkWatch::poll_parents() {
  constexpr milliseconds kPeriod{15};
  asio::steady_timer timer(d_.io);
  for (milliseconds took{}; !polled_until_ms_.empty();) {
    co_await net::pause(timer, kPeriod + took);  // A parent may have thousands of children.
    const i64 began_ms = now_ms();
    for (const auto& [parent, until_ms] : polled_until_ms_)
      for (const pid_t child : parse_pids(read_file(task_file(parent, parent, "children")))) consider(child);
    took = milliseconds(now_ms() - began_ms);
    std::erase_if(polled_until_ms_, [&](const auto& each) { return each.second < began_ms; });
  }
}

}  // namespace omig
