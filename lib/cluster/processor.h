// SPDX-License-Identifier: Apache-2.0
// What gossip says of a node's processor, so that no scheduler has to learn by a failed move where programs cannot run.
#pragma once

#include <nlohmann/json_fwd.hpp>
#include <optional>

#include "lib/cluster/load.h"
#include "lib/os/cpu_features.h"

namespace omig::cluster {

struct Processor {
  CpuFeatures features;
  CpuFeatures needed;           // A program that is started there now needs these. A baseline makes them fewer.
  bool takes_lesser = false;    // The node takes programs from homes with fewer features.
  u32 possible_cpus = 0;        // Its CPUs have numbers below this. It is 0 if that is not known.
  bool lends_all_cpus = false;  // Otherwise a guest uses only the CPUs whose numbers its home has.

  bool can_run_programs_of(const Processor& home) const;
  // Returns how many of the node's `cpus` the guests from `home` can use.
  double cpus_for_guests_of(const Processor& home, double cpus) const;
};

// Returns the load of the part of a node to which some of its guests are confined. The kernel runs other threads on the
// remaining CPUs while those have room.
NodeLoad load_of_first_cpus(NodeLoad node, double cpus, double confined_guests);

nlohmann::json to_json(const Processor& processor);
// Returns nothing if it is malformed.
std::optional<Processor> processor_from_json(const nlohmann::json& json);

}  // namespace omig::cluster
