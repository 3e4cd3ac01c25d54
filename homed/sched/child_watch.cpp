// SPDX-License-Identifier: Apache-2.0
#include "homed/sched/child_watch.h"

#include "lib/os/cpu_clock.h"

namespace omig {
namespace {

// A program that has run for long may have much memory, which only balancing allows for.
bool is_new(const Process& p) {
  constexpr u64 kYoungMs = 3'000;
  return p.program.empty() && p.moves == 0 && p.where == Where::home && (p.is_fork || p.age_ms < kYoungMs);
}

// The first thread of a Go program often sleeps while the others compute.
bool computes_unannounced(pid_t pid, const ProcStat& stat) {
  if (stat.is_fork) return stat.state == 'R';
  return linking_of(pid) == Linking::static_program && runnable_threads(pid, stat) > 0;
}

}  // namespace

void ChildWatch::review() {
  std::vector<pid_t> running;
  for (const auto& [pid, p] : d_.processes.all())
    if (is_new(p) && p.has_run && (p.state == 'R' || p.threads > 1)) running.push_back(pid);
  for (const pid_t pid : running) consider(pid);
}

void ChildWatch::consider(pid_t pid) {
  constexpr u64 kBeforeExecNs = 3'000'000;  // A child that is to execute a program has done so within this CPU time.
  constexpr i64 kPolledForMs = 3'000;
  constexpr size_t kMostPolled = 16;
  if (const auto known = d_.processes.all().find(pid); known != d_.processes.all().end() && !is_new(known->second))
    return;
  const std::optional<ProcStat> stat = process_cpu_ns(pid) >= kBeforeExecNs ? read_stat(pid) : std::nullopt;
  const Process* const child =
      stat && computes_unannounced(pid, *stat) ? d_.processes.look_at(pid, now_ms(), false) : nullptr;
  // One that has executed its program since the last scan still has its parent's name there.
  if (child == nullptr || !is_new(*child) || child->is_fork != stat->is_fork) return;
  if (!starts_.begin_run(pid) || polled_until_ms_.size() >= kMostPolled) return;
  const bool is_first = polled_until_ms_.empty();
  polled_until_ms_[stat->ppid] = now_ms() + kPolledForMs;
  if (is_first) spawn(d_, "watching for children", poll_parents());
}

awaitable<void> ChildWatch::poll_parents() {
  constexpr milliseconds kPeriod{15};
  asio::steady_timer timer(d_.io);
  for (milliseconds took{}; !polled_until_ms_.empty();) {
    co_await net::pause(timer, kPeriod + took);  // A parent may have thousands of children.
    const i64 began_ms = now_ms();
    for (const auto& [parent, until_ms] : polled_until_ms_)
      for (const pid_t child : list_children(parent, parent)) consider(child);
    took = milliseconds(now_ms() - began_ms);
    std::erase_if(polled_until_ms_, [&](const auto& each) { return each.second < began_ms; });
  }
}

}  // namespace omig
