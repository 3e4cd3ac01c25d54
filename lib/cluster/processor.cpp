// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/processor.h"

#include <algorithm>

#include "lib/base/fields.h"

namespace omig::cluster {

bool Processor::can_run_programs_of(const Processor& home) const {
  return (home.needed & ~features).none() &&
         (takes_lesser || (features & ~home.features & ~negligible_cpu_features()).none());
}

double Processor::cpus_for_guests_of(const Processor& home, double cpus) const {
  const bool confines = !lends_all_cpus && home.possible_cpus != 0 && home.possible_cpus < possible_cpus;
  return confines ? std::min<double>(cpus, home.possible_cpus) : cpus;
}

NodeLoad load_of_first_cpus(NodeLoad node, double cpus, double confined_guests) {
  node.runnable = std::max(std::min(node.runnable, confined_guests), node.runnable - (node.cpus - cpus));
  node.cpus = cpus;
  return node;
}

nlohmann::json to_json(const Processor& processor) {
  nlohmann::json json{{"has", to_text(processor.features)}, {"possible", processor.possible_cpus}};
  if (processor.needed != processor.features) json["needs"] = to_text(processor.needed);
  if (processor.takes_lesser) json["lesser"] = true;
  if (processor.lends_all_cpus) json["all"] = true;
  return json;
}

std::optional<Processor> processor_from_json(const nlohmann::json& json) {
  const std::optional<CpuFeatures> features = cpu_features_from(text_field(json, "has"));
  if (!features) return std::nullopt;
  return Processor{*features, cpu_features_from(text_field(json, "needs")).value_or(*features),
                   field(json, "lesser", false), field<u32>(json, "possible", 0), field(json, "all", false)};
}

}  // namespace omig::cluster
