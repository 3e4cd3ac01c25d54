// SPDX-License-Identifier: Apache-2.0
#include "homed/node/processors.h"

#include <algorithm>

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
  return {own, own & features_of_level(baseline_in_force(d)).value_or(own), d.settings.mixed_cpus || can_trap_cpuid()};
}

std::vector<u32> unfit_nodes(const Daemon& d, const cluster::Refused& process, i64 now_ms) {
  std::vector<u32> nodes = d.unfit.of(process, now_ms);
  std::optional<cluster::Processor> home;
  if (process.home == d.config.name)
    home = own_processor(d);
  else if (const cluster::Seen* const seen = d.window.find(process.home))
    home = seen->entry.processor;
  if (!home) return nodes;
  for (const auto& [id, seen] : d.window.all())
    if (seen.entry.processor && !seen.entry.processor->can_run_programs_of(*home)) nodes.push_back(id);
  std::ranges::sort(nodes);
  return nodes;
}

}  // namespace omig
