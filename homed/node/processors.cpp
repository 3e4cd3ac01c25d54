// SPDX-License-Identifier: Apache-2.0
#include "homed/node/processors.h"

#include <algorithm>
#include <cmath>

namespace omig {

// With "auto" it is the highest level that all living nodes have. Programs are not held back for nothing: there is none
// while all nodes have the same features, and a node below the lowest level does not count.
std::string baseline_in_force(const Daemon& d) {
  if (d.settings.cpu_baseline != "auto") return d.settings.cpu_baseline;
  CpuFeatures common = own_cpu_features();
  bool differ = false;
  const i64 now = now_ms();
  for (const auto& [id, seen] : d.window.all()) {
    const std::optional<cluster::Processor>& other = seen.entry.processor;
    if (!other || other->features == own_cpu_features() || !seen.alive(now) || highest_level(other->features).empty())
      continue;
    common &= other->features;
    differ = true;
  }
  return differ ? std::string(highest_level(common)) : "";
}

cluster::Processor own_processor(const Daemon& d) {
  const CpuFeatures& own = own_cpu_features();
  return {own, own & features_of_level(baseline_in_force(d)).value_or(own), d.settings.mixed_cpus || can_trap_cpuid(),
          possible_cpus(), d.settings.mixed_cpus};
}

namespace {

std::optional<cluster::Processor> processor_of(const Daemon& d, const std::string& node) {
  if (node == d.config.name) return own_processor(d);
  const cluster::Seen* const seen = d.window.find(node);
  return seen != nullptr ? seen->entry.processor : std::nullopt;
}

// Gossip lags behind a burst of starts, so the home and the visited node count for themselves.
double count_guests(Daemon& d, const cluster::NodeEntry& node, const std::string& home) {
  const auto is_there = [&](const auto& own) {
    return own.second.where != Where::home && own.second.node == node.name;
  };
  if (home == d.config.name) return static_cast<double>(std::ranges::count_if(d.processes.all(), is_there));
  const auto is_of_home = [&](const auto& guest) { return guest.first.home == home; };
  if (node.id == d.config.id) return static_cast<double>(std::ranges::count_if(d.visitors.all(), is_of_home));
  const cluster::Seen* const seen = d.window.find(home);
  for (const auto& [id, count] : node.activity.guest_homes)
    if (seen != nullptr && id == seen->entry.id) return count;
  return 0;
}

}  // namespace

cluster::NodeLoad load_for_guests(Daemon& d, const cluster::NodeEntry& node, const std::string& home) {
  const auto visited = node.id == d.config.id ? own_processor(d) : node.processor;
  // This is asked for every node at every start, and a baseline takes a walk through all nodes.
  const auto at_home =
      home == d.config.name ? cluster::Processor{.possible_cpus = possible_cpus()} : processor_of(d, home);
  const double cpus = visited && at_home ? visited->cpus_for_guests_of(*at_home, node.cpus) : node.cpus;
  cluster::NodeLoad load = node;
  if (cpus < node.cpus) load = cluster::load_of_first_cpus(node, cpus, count_guests(d, node, home));
  const double sleeping_guests = std::max(0.0, node.guests - std::round(node.runnable));
  load.dependents = static_cast<u32>(sleeping_guests) + node.away;
  return load;
}

std::vector<u32> unfit_nodes(const Daemon& d, const cluster::Refused& process, i64 now_ms) {
  std::vector<u32> nodes = d.unfit.of(process, now_ms);
  const std::optional<cluster::Processor> home = processor_of(d, process.home);
  if (!home) return nodes;
  for (const auto& [id, seen] : d.window.all())
    if (seen.entry.processor && !seen.entry.processor->can_run_programs_of(*home)) nodes.push_back(id);
  std::ranges::sort(nodes);
  return nodes;
}

}  // namespace omig
