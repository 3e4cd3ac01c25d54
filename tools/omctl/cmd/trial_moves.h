// SPDX-License-Identifier: Apache-2.0
// The part of `omctl doctor` that moves a small program to every other node and back.
#pragma once

#include <vector>

#include "lib/client/client.h"
#include "tools/omctl/cmd/probes.h"

namespace omig {

std::vector<Probe> probe_moves(Client& homed);

}  // namespace omig
