// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <ranges>

#include "homed/daemon.h"

namespace omig {

// Returns the visitors from other nodes. The rest are this node's own processes, which borrow shared memory.
inline auto foreign_guests(const Daemon& d) {
  return std::views::filter(d.visitors.all(), [&d](const auto& each) { return each.first.home != d.config.name; });
}

}  // namespace omig
