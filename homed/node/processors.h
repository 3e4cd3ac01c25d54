// SPDX-License-Identifier: Apache-2.0
// This node's processor beside those of the other nodes.
#pragma once

#include <string>
#include <vector>

#include "homed/daemon.h"

namespace omig {

// Returns the level under which `omctl run` starts programs here, or an empty text for none.
std::string baseline_in_force(const Daemon& d);
cluster::Processor own_processor(const Daemon& d);
// Returns the nodes that have refused the process or whose processors would, sorted.
std::vector<u32> unfit_nodes(const Daemon& d, const cluster::Refused& process, i64 now_ms);
// Returns a node's load as the programs from `home` meet it, which may be confined to some of its CPUs.
cluster::NodeLoad load_for_guests(Daemon& d, const cluster::NodeEntry& node, const std::string& home);

}  // namespace omig
