// SPDX-License-Identifier: Apache-2.0
// What the mover does for a deputy whose program's Landlock rules forbid it (homed/api/broker.h).
#pragma once

#include <nlohmann/json.hpp>
#include <string>

#include "lib/base/error.h"

namespace omig::host {

// Begins to connect a socket of the process, or appends to files in the state directory's usage/.
Expected<> carry_out_for_deputy(const nlohmann::json& order, const std::string& state_dir);

}  // namespace omig::host
