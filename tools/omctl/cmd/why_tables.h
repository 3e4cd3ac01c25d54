// SPDX-License-Identifier: Apache-2.0
// The figures that `omctl why --verbose` adds.
#pragma once

#include <nlohmann/json.hpp>

namespace omig {

// Takes homed's answer to "why".
void print_why_tables(const nlohmann::json& answer);

}  // namespace omig
