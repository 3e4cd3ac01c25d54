// SPDX-License-Identifier: Apache-2.0
// Whether a process on this node may run on while its memory travels, and by how much it may grow meanwhile.
#include <algorithm>

#include "homed/migrate/moves.h"

namespace omig {
namespace {

constexpr u64 kMostFrozenBytes = 256 << 20;

// Returns true if the scheduler is moving a process that computes while others fill the CPUs. They use its time while
// it stands still. Rounds would send a compressor's memory four times, with a CPU that the sender shares with them all.
bool leaves_queue(Daemon& d, const auto& process) {
  constexpr double kComputes = 0.9;
  double others = -process.meter.demand();
  for (const auto& [key, each] : d.visitors.all()) others += each.meter.demand();
  for (const auto& [pid, each] : d.processes.all()) others += each.where == Where::home ? each.meter.demand() : 0;
  return d.on_their_way > 0 && process.meter.demand() >= kComputes && !cluster::has_free_cpu(others, 1, d.config.cpus);
}

}  // namespace

// While a worker stands still, its siblings use its CPU time. If it ran on, it would queue behind them at each stop of
// its move, and rewrite what has been sent.
bool Moves::is_worker_in_queue(pid_t pid, u64 most_bytes) const {
  const auto runs_here = [](const auto& each) { return each.second.where == Where::home && each.second.state == 'R'; };
  const auto found = d_.processes.all().find(pid);
  if (!d_.config.balance || found == d_.processes.all().end() || !runs_here(*found)) return false;
  const Process& p = found->second;
  const auto runnable = static_cast<double>(std::ranges::count_if(d_.processes.all(), runs_here));
  return (p.is_worker || p.is_fork) && p.rss_bytes <= most_bytes && !cluster::has_free_cpu(runnable, 0, d_.config.cpus);
}

// Somebody may be waiting for an answer on a socket.
void Moves::allow_pauses(pid_t pid, Json* order) const {
  const auto found = d_.processes.all().find(pid);
  const bool is_queued = found != d_.processes.all().end() && leaves_queue(d_, found->second) && !has_own_socket(pid);
  (*order)["leaves_queue"] = is_queued;
  (*order)["freeze_at_once"] =
      is_worker_in_queue(pid, 64 << 20) || (is_queued && found->second.rss_bytes <= kMostFrozenBytes);
  (*order)["freeze_on_retry"] = is_worker_in_queue(pid, 512 << 20);
}

// Returns nothing for a process that is on another node. A guest that is frozen at once is gone soonest, because no
// page travels twice. So it is not let run if it could be killed for that: by a deadline, or for the CPU time it uses.
std::optional<u64> Moves::room_to_grow(const VisitorKey& key) const {
  constexpr double kGigabitBytesPerS = 110e6;  // This is assumed of links that have not been measured.
  constexpr double kMostTimesOver = 4;         // The rounds of a pre-copy send at most about so many times its size.
  const auto guest = d_.visitors.all().find(key);
  if (guest == d_.visitors.all().end()) return std::nullopt;
  constexpr double kTalks_per_s = 20;  // A guest that waits for its home so often may be answering somebody.
  if (leaves_queue(d_, guest->second) && guest->second.rss_bytes <= kMostFrozenBytes &&
      guest->second.calls_per_s < kTalks_per_s)
    return 0;
  const Limits& limits = d_.settings.limits;
  if (limits.grace != 0 && guest->second.cpu_ms_at_notice) return 0;
  if (deadline_ms_) {
    double all_s = 0;
    for (const auto& [each, visitor] : d_.visitors.all()) {
      const auto bytes = static_cast<double>(visitor.rss_bytes);
      const double measured_s = d_.links.move_s(id_of(each.home), bytes);
      all_s += measured_s > 0 ? measured_s : bytes / kGigabitBytesPerS;
    }
    if (1000 * kMostTimesOver * all_s > static_cast<double>(*deadline_ms_ - now_ms())) return 0;
  }
  const u64 allowed = limits.guest_mb != 0 ? u64{limits.guest_mb} << 20 : ~u64{0};
  return std::min(d_.memory.free_bytes / 4, allowed - std::min(allowed, guest->second.rss_bytes));
}

}  // namespace omig
