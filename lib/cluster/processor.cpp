// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/processor.h"

#include "lib/base/fields.h"

namespace omig::cluster {

bool Processor::can_run_programs_of(const Processor& home) const {
  return (home.needed & ~features).none() &&
         (takes_lesser || (features & ~home.features & ~negligible_cpu_features()).none());
}

nlohmann::json to_json(const Processor& processor) {
  nlohmann::json json{{"has", to_text(processor.features)}};
  if (processor.needed != processor.features) json["needs"] = to_text(processor.needed);
  if (processor.takes_lesser) json["lesser"] = true;
  return json;
}

std::optional<Processor> processor_from_json(const nlohmann::json& json) {
  const std::optional<CpuFeatures> features = cpu_features_from(text_field(json, "has"));
  if (!features) return std::nullopt;
  return Processor{*features, cpu_features_from(text_field(json, "needs")).value_or(*features),
                   field(json, "lesser", false)};
}

}  // namespace omig::cluster
