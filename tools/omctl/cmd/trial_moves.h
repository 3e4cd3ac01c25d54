// SPDX-License-Identifier: Apache-2.0
// The part of `omctl doctor` that moves a small program to every other node and back.
#pragma once

#include <vector>

#include "lib/client/client.h"
#include "tools/omctl/cmd/probes.h"

namespace omig {

// The cures depend on whether the reader may change the cluster.
std::vector<Probe> probe_moves(Client& homed, bool is_administrator);

}  // namespace omig
