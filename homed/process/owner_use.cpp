// SPDX-License-Identifier: Apache-2.0
#include "homed/process/owner_use.h"

#include <algorithm>

#include "homed/daemon.h"
#include "homed/process/foreign_guests.h"
#include "homed/process/sampling.h"
#include "lib/os/proc.h"

namespace omig {
namespace {

u64 ticks_of_subtree(pid_t root) {
  u64 ticks = 0;
  any_in_subtree(root, [&](pid_t pid) {
    if (const std::optional<ProcStat> stat = read_raw_stat(pid)) ticks += stat->cpu_ticks + stat->reaped_ticks;
    return false;
  });
  return ticks;
}

}  // namespace

// The guests' own figures lack their hosts' work for them, and the children that were too short to be seen.
void OwnerUse::sample_hosts(const Daemon& d) {
  constexpr i64 kPeriod_ms = 1'000;
  const i64 now = now_ms();
  if (now - sampled_ms_ < kPeriod_ms) return;
  const std::map<pid_t, u64> before = std::exchange(ticks_, {});
  u64 used = 0;
  for (const auto& [key, guest] : foreign_guests(d)) {
    if (ticks_.contains(guest.host_pid)) continue;
    const u64 ticks = ticks_[guest.host_pid] = ticks_of_subtree(guest.host_pid);
    if (const auto earlier = before.find(guest.host_pid); earlier != before.end())
      used += ticks - std::min(ticks, earlier->second);
  }
  hosts_cpus_ = static_cast<double>(ticks_to_ms(used)) / static_cast<double>(now - std::exchange(sampled_ms_, now));
}

double OwnerUse::percent(const Daemon& d) {
  sample_hosts(d);
  double guests_cpus = 0, wanted_cpus = 0;
  for (const auto& [key, guest] : foreign_guests(d)) {
    guests_cpus += guest.cpu_per_s;
    wanted_cpus += guest.meter.demand() * std::min(1.0, d.config.cpus);
  }
  guests_cpus = std::max(guests_cpus, hosts_cpus_);
  const double used = std::max(0.0, d.utilisation - guests_cpus / d.config.cpus);
  // On a full node the owner's programs get the same share of what they want as the guests do.
  return 100 * std::min(1.0, used / cluster::share_of_demand(d.utilisation, guests_cpus, wanted_cpus));
}

}  // namespace omig
