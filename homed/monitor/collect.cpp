// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/collect.h"

namespace omig::monitor {

void add_node_metrics(Metrics& metrics, Daemon& d, NetworkMeter& network) {
  const cluster::NodeEntry node = own_entry(d);
  metrics.gauge("node_info", "This node's name, number, placement policy and protocol version.")
      .sample(1, {{"node", node.name},
                  {"id", std::to_string(node.id)},
                  {"policy", std::string(d.config.policy->name)},
                  {"protocol", std::to_string(wire::kVersion)}});
  metrics.gauge("cpus", "Usable CPUs; fractional under a quota.").sample(node.cpus);
  metrics.gauge("cpu_speed_ratio", "The speed of one CPU, relative to the reference.").sample(node.speed);
  metrics.gauge("cpu_utilisation_ratio", "The share of the CPUs used in the last second.").sample(node.utilisation);
  metrics.gauge("load", "The smoothed number of runnable threads, guests included.").sample(node.runnable);
  metrics.gauge("memory_size_bytes", "All memory.").sample(node.total_bytes);
  metrics.gauge("memory_available_bytes", "Memory that programs could still get.").sample(d.memory.free_bytes);
  metrics.gauge("accepting_guests", "1 if other nodes' schedulers may send guests here.").sample(node.accepts ? 1 : 0);
  metrics.gauge("processes", "This node's own processes, by where they run.")
      .sample(d.processes.all().size() - node.away, {{"location", "home"}})
      .sample(node.away, {{"location", "away"}});
  if (const std::optional<InterfaceCounters> counters = network.read(d.config.listen)) {
    metrics.counter("network_receive_bytes_total", "Bytes received on the interface that has this node's address.")
        .sample(counters->received_bytes, {{"device", counters->device}});
    metrics.counter("network_transmit_bytes_total", "Bytes sent on the interface that has this node's address.")
        .sample(counters->transmitted_bytes, {{"device", counters->device}});
  }
}

void add_guest_metrics(Metrics& metrics, Daemon& d) {
  metrics.gauge("guests", "Processes of other nodes that run here.").sample(d.visitors.all().size());
  const GuestTotals totals = d.visitors.totals();
  metrics.counter("guest_calls_total", "System calls of this node's guests that their hosts answered or sent home.")
      .sample(totals.calls_local, {{"route", "local"}})
      .sample(totals.calls_home, {{"route", "home"}});
  metrics.counter("guest_home_wait_seconds_total", "Time that the threads of this node's guests have waited for home.")
      .sample(totals.home_wait_ms / 1000.0);
  metrics.counter("guest_cache_hits_total", "Files of guests that were found on this node.").sample(totals.cache_hits);
  metrics.counter("guest_cache_misses_total", "Files of guests that had to be fetched.").sample(totals.cache_misses);
}

// A series for every peer would make a million in a cluster of a thousand, so only lost peers have their own.
void add_peer_metrics(Metrics& metrics, const Daemon& d, const Roster& roster) {
  const i64 now = now_ms();
  size_t up = 0, incompatible = 0, lost = 0;
  for (const auto& [id, seen] : d.window.all())
    if (now - seen.produced_ms <= cluster::kAliveFor_ms)
      ++(seen.entry.versions.meet(wire::kSpoken) ? up : incompatible);
  metrics.gauge("peer_lost", "1 for each other node that has been silent for more than 10 seconds.");
  for (const auto& [name, member] : roster.members()) {
    if (member.state != Member::State::lost) continue;
    metrics.sample(1, {{"peer", name}, {"peer_id", std::to_string(member.entry.id)}});
    ++lost;
  }
  metrics.gauge("peers", "The other nodes, by their state as seen from here.")
      .sample(up, {{"state", "up"}})
      .sample(lost, {{"state", "lost"}})
      .sample(incompatible, {{"state", "incompatible"}});
}

}  // namespace omig::monitor
