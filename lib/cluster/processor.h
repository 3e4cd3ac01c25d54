// SPDX-License-Identifier: Apache-2.0
// What gossip says of a node's processor, so that no scheduler has to learn by a failed move where programs cannot run.
#pragma once

#include <nlohmann/json_fwd.hpp>
#include <optional>

#include "lib/os/cpu_features.h"

namespace omig::cluster {

struct Processor {
  CpuFeatures features;
  CpuFeatures needed;         // A program that is started there now needs these. A baseline makes them fewer.
  bool takes_lesser = false;  // The node takes programs from homes with fewer features.

  bool can_run_programs_of(const Processor& home) const;
};

nlohmann::json to_json(const Processor& processor);
// Returns nothing if it is malformed.
std::optional<Processor> processor_from_json(const nlohmann::json& json);

}  // namespace omig::cluster
