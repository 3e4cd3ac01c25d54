// SPDX-License-Identifier: Apache-2.0
// `omctl jobs` and `omctl run --stats`, which show the same accounts.
#pragma once

#include "tools/omctl/cmd/launch.h"

namespace omig {

int jobs_main(const cli::Words& words);

// Runs the command as a child, prints its account on stderr, and ends as the command has.
int launch_with_stats(const Launch& options, const cli::Words& command);

// Gives each job and user in homed's answer the key "user".
void add_user_names(nlohmann::json& answer);

}  // namespace omig
