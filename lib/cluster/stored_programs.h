// SPDX-License-Identifier: Apache-2.0
// The text of programs.json, in which homed keeps what it knows of programs across restarts.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "lib/cluster/programs.h"

namespace omig::cluster {

inline constexpr size_t kMostStoredProgramsBytes = 512 << 10;

// The most recently used come first, and those that do not fit into the bound are left out.
std::string store_programs(const Programs& programs);
// Returns nothing if the text is damaged or of another version. An entry with an impossible figure is skipped.
std::optional<Programs> load_programs(std::string_view text);

}  // namespace omig::cluster
