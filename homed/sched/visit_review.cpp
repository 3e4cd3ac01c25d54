// SPDX-License-Identifier: Apache-2.0
#include "homed/sched/visit_review.h"

#include <algorithm>

#include "homed/sched/scheduler.h"
#include "lib/cluster/short_runs.h"
#include "lib/cluster/start.h"
#include "lib/os/proc.h"

namespace omig {
namespace {

// What comes with every arrival would make the rates of a very short visit look high.
double per_cpu_s(u64 count, const image::VisitCounts& visit) {
  constexpr u64 kLeastCpu_ms = 100;
  return 1000 * static_cast<double>(count) / static_cast<double>(std::max(visit.cpu_ms, kLeastCpu_ms));
}

}  // namespace

std::vector<image::UsageRecord> ledger_after(const Daemon& d, pid_t pid, uid_t user, size_t records) {
  std::vector<image::UsageRecord> ledger = ledger_of(d.config.state_dir, pid, user);
  ledger.erase(ledger.begin(), ledger.begin() + static_cast<std::ptrdiff_t>(std::min(records, ledger.size())));
  return ledger;
}

cluster::Calls calls_in(const image::VisitCounts& visit) {
  return {static_cast<double>(visit.waits), static_cast<double>(visit.local_calls), static_cast<double>(visit.bytes)};
}

// A short program ends before its host has seen it lag, and its many runs at home soon make the history forget. The
// first visit of a program does not count, because it fills caches.
void review_ended_visit(Daemon& d, pid_t pid, const cluster::Program* known, const image::VisitCounts& visit) {
  const auto found = d.processes.all().find(pid);
  if (found == d.processes.all().end()) return;
  Process& p = found->second;
  const cluster::Seen* const node = p.where == Where::away ? d.window.find(p.node) : nullptr;
  if (node == nullptr || !cluster::Lag::applies_to(p.job)) return;
  const cluster::NodeEntry home = own_entry(d, 0);
  cluster::Lag lag;
  lag.sample({calls_in(visit), static_cast<double>(visit.cpu_ms) / 1000}, d.links.call_s(node->entry.id),
             cluster::tolerable_guest_slowdown(home, home.away, node->entry));
  if (!lag.is_worth_a_return(0))
    note_good_visit(d.processes.all(), p, visit.cpu_ms);
  else if (known != nullptr && known->was_away)
    begin_stay(d.processes.all(), p, Stay::Reason::calls, now_ms());
}

void note_visit(const image::VisitCounts& visit, double cpu_ms_before_moves, cluster::Program* run) {
  run->was_away = true;
  run->calls_per_s = per_cpu_s(visit.waits, visit);
  run->local_calls_per_s = per_cpu_s(visit.local_calls, visit);
  run->bytes_per_s = per_cpu_s(visit.bytes, visit);
  for (double cluster::Program::* const rate : cluster::kProgramRates)
    run->*rate *= cluster::share_shown_by_visit(static_cast<double>(visit.cpu_ms), cpu_ms_before_moves);
}

// A call that brings it home, such as a JVM's first shared mapping, is mostly made only once. Such a visit has seen
// only the program's start.
void count_waits(const Daemon& d, Process& p) {
  constexpr u64 kStartCountsFor_ms = 1'000;
  image::VisitCounts visit = image::last_visit(ledger_of(d.config.state_dir, p.pid), p.pid);
  if (!p.came_home_for.empty()) {
    const double move_ms = cluster::kShortestPlaced_ms + cluster::sending_ms(p.rss_bytes);
    const bool has_paid = static_cast<double>(visit.cpu_ms) > 4 * move_ms;
    if (p.moves == 2 || has_paid) p.paid_moves = p.moves;
    if (p.moves == 2) visit.cpu_ms = std::max(visit.cpu_ms, kStartCountsFor_ms);
  }
  if (p.moves_cost_ms > 0) p.moves_cost_ms += cluster::moving_ms(anonymous_bytes_of(p.pid), p.threads);
  p.waits_per_cpu_s = per_cpu_s(visit.waits, visit);
  p.moves_when_counted = p.moves;
}

}  // namespace omig
