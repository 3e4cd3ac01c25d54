// SPDX-License-Identifier: Apache-2.0
// What people type. Every function returns the exit status: 0 done, 1 not done (one line on stderr says why), 2 misuse.
#pragma once

#include "lib/cli/command_line.h"

namespace omig {

using cli::kUsageError;

int run_main(const cli::Words& words);  // returns only if the command could not be started (126, 127)
int migrate_main(const cli::Words& words);
int ps_main(const cli::Words& words);
int where_main(const cli::Words& words);
int why_main(const cli::Words& words);
int nodes_main(const cli::Words& words);
int allow_main(const cli::Words& words);
int doctor_main(const cli::Words& words);
int web_main(const cli::Words& words);
int metrics_main(const cli::Words& words);
int check_main(const cli::Words& words);  // Its exit statuses are those of a Nagios plugin.

int nodes_command(bool json);

// Returns what `omctl check --json` would print for this answer to "nodes", with the default thresholds.
nlohmann::json cluster_health(const nlohmann::json& nodes);

// Tells the user where homed has kept the keys that a join or a new cluster has replaced.
void say_replaced_keys(const std::string& backup_dir);

}  // namespace omig
