// SPDX-License-Identifier: Apache-2.0
// Decisions in words, with the numbers that they rest on: for the log of moves and for `omctl why`. Pure.
#pragma once

#include <functional>
#include <nlohmann/json.hpp>
#include <string>

#include "lib/cluster/placement.h"

namespace omig::cluster {

using NameOf = std::function<std::string(u32 id)>;

// "6.0 threads on node1's 0.40 CPUs, 0.0 on node2's 0.40: ...", one line.
std::string reason_of(const MoveDecision& move, const PlacementState& state, const NameOf& name);

// One paragraph about a process that runs on `state.self`: where it could go, what that would be worth, and what would
// have to change for it to move, or, if it is about to, that it is.
std::string explain(const PlacementState& state, const Candidate& candidate, const Policy& policy, const NameOf& name);

struct Explanation {
  std::string summary;  // This is the verdict in one sentence, without the formula.
  std::string detail;
  nlohmann::json figures;  // The numbers of `detail` as an object (docs/reference/json.md), or null.
};

// Returns the summary, and as its detail the paragraph of explain().
Explanation explain_fully(const PlacementState& state, const Candidate& candidate, const Policy& policy,
                          const NameOf& name);

// Returns the summary for a process that stays on `node`. `reason` is a clause.
std::string summary_of_staying(i32 pid, const std::string& node, const std::string& reason);

}  // namespace omig::cluster
