// SPDX-License-Identifier: Apache-2.0
// Numbers with units, as people type them: 2G, 50%, 90s, 5min.
#pragma once

#include <optional>
#include <string_view>

#include "lib/cli/command_line.h"

namespace omig {

// The unit of a number that is typed without one.
enum class Unit { none, seconds, mebibytes, percent };

// Returns the value in that unit. Returns nothing if the text is negative, no number, or has another kind of unit.
std::optional<double> parse_quantity(std::string_view text, Unit unit);
std::optional<long long> parse_whole_quantity(std::string_view text, Unit unit);

// Completes "... must be", with examples.
const char* describe_whole_quantity(Unit unit);

// For CLI::Option::transform. It replaces the text by the plain number.
CLI::Validator whole_quantity(Unit unit, long long least, long long most);

}  // namespace omig
