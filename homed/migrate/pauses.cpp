// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/pauses.h"

#include <algorithm>

#include "homed/process/streams.h"

namespace omig {
namespace {

constexpr u64 kMostFrozenBytes = 256 << 20;

// A new worker has not been measured yet.
double demand_now(const Process& p) {
  return std::max(p.meter.demand(), p.state == 'R' && (p.is_worker || p.is_fork) ? 1.0 : 0.0);
}

// Returns true if a process computes while others fill the CPUs. They use its time while it stands still. If it ran
// on, it would queue behind them at each stop of its move, and rewrite what has been sent.
bool is_queued(Daemon& d, double demand) {
  constexpr double kComputes = 0.9;
  if (demand < kComputes) return false;
  double others = -demand;
  for (const auto& [name, each] : d.visitors.all()) others += each.meter.demand();
  for (const auto& [pid, each] : d.processes.all()) others += each.where == Where::home ? demand_now(each) : 0;
  return !cluster::has_free_cpu(others, 1, d.config.cpus);
}

double time_to_send_guests_home_s(Daemon& d) {
  constexpr double kGigabitBytesPerS = 110e6;  // This is assumed of links that have not been measured.
  double all_s = 0;
  for (const auto& [key, guest] : d.visitors.all()) {
    const auto bytes = static_cast<double>(guest.rss_bytes);
    const cluster::Seen* const home = d.window.find(key.home);
    const double measured_s = d.links.move_s(home != nullptr ? home->entry.id : 0, bytes);
    all_s += measured_s > 0 ? measured_s : bytes / kGigabitBytesPerS;
  }
  return all_s;
}

}  // namespace

// Somebody may be waiting for an answer on a socket, which a worker's siblings can give as well.
void allow_pauses(Daemon& d, pid_t pid, Json* order) {
  constexpr u64 kSmallBytes = 64 << 20, kMostRetriedBytes = 512 << 20;
  const auto found = d.processes.all().find(pid);
  if (found == d.processes.all().end()) return;
  const Process& p = found->second;
  const bool has_siblings = p.is_worker || p.is_fork, is_in_queue = is_queued(d, demand_now(p));
  const bool may_pause =
      moves_for_load(d, {d.config.name, pid}) && ((has_siblings && p.rss_bytes <= kSmallBytes) || !has_own_socket(pid));
  // Whoever has asked for the move, its last attempt would freeze the process anyway.
  (*order)["freeze_on_retry"] =
      (may_pause || (d.config.balance && has_siblings && is_in_queue)) && p.rss_bytes <= kMostRetriedBytes;
  (*order)["leaves_queue"] = may_pause && is_in_queue;
  (*order)["freeze_at_once"] = may_pause && is_in_queue && p.rss_bytes <= kMostFrozenBytes;
}

// A guest that is frozen at once is gone soonest, because no page travels twice. So it is not let run if it could be
// killed for that: by a deadline, or for the CPU time it uses.
std::optional<u64> room_to_grow(Daemon& d, const VisitorKey& key, std::optional<i64> deadline_ms) {
  constexpr double kMostTimesOver = 4;  // The rounds of a pre-copy send at most about so many times its size.
  constexpr double kTalks_per_s = 20;   // A guest that waits for its home so often may be answering somebody.
  const auto found = d.visitors.all().find(key);
  if (found == d.visitors.all().end()) return std::nullopt;
  const Visitor& guest = found->second;
  if (guest.rss_bytes <= kMostFrozenBytes && guest.calls_per_s < kTalks_per_s && moves_for_load(d, key) &&
      is_queued(d, guest.meter.demand()))
    return 0;
  const Limits& limits = d.settings.limits;
  if (limits.grace != 0 && guest.cpu_ms_at_notice) return 0;
  if (deadline_ms &&
      1000 * kMostTimesOver * time_to_send_guests_home_s(d) > static_cast<double>(*deadline_ms - now_ms()))
    return 0;
  const u64 allowed = limits.guest_mb != 0 ? u64{limits.guest_mb} << 20 : ~u64{0};
  return std::min(d.memory.free_bytes / 4, allowed - std::min(allowed, guest.rss_bytes));
}

}  // namespace omig
