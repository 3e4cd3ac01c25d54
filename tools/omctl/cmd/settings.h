// SPDX-License-Identifier: Apache-2.0
// What administrators tell a node: its settings, by omig's names and by openMosix'.
#pragma once

#include "lib/cli/command_line.h"

namespace omig {

// One of them; the exit status.
int change_setting(const std::string& name, const nlohmann::json& value);
// Says on stderr if homed's answer to a change tells that it could not be stored.
void warn_unless_stored(const nlohmann::json& answer);

int set_main(const cli::Words& words);
int notify_main(const cli::Words& words);
int mosctl_main(const cli::Words& words);

}  // namespace omig
