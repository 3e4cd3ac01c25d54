// SPDX-License-Identifier: Apache-2.0
// `omctl status`: whether all is well, in five lines.
#pragma once

#include "lib/cli/command_line.h"

namespace omig {

int status_main(const cli::Words& words);

// Returns what a node with these settings does, as the rest of a sentence that begins with its name.
std::string describe_service(const nlohmann::json& settings);

}  // namespace omig
