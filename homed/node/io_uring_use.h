// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <nlohmann/json.hpp>

#include "lib/os/ring.h"

namespace omig {

// Tells whether this process may create a ring, and why not. homed's answer holds for the hosts that it starts, because
// they inherit its environment.
inline nlohmann::json io_uring_use() {
  const auto ring = Ring::create(1, Ring::Use::one_thread);
  if (ring) return {{"in_use", true}};
  return {{"in_use", false}, {"reason", ring.error().message}};
}

}  // namespace omig
