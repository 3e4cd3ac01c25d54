// SPDX-License-Identifier: Apache-2.0
// The commands that take a node out of service and put it back.
#pragma once

#include "lib/base/types.h"
#include "lib/cli/command_line.h"

namespace omig {

struct ExpelOptions {
  std::optional<u32> kill_after_s;
  bool includes_stopped = false;
};

// Runs the operation "bring" or "expel", and returns the exit status.
int empty_node(const std::string& op, bool json, const ExpelOptions& options = {});

int bring_main(const cli::Words& words);
int expel_main(const cli::Words& words);
int drain_main(const cli::Words& words);
int resume_main(const cli::Words& words);
int stop_main(const cli::Words& words);

}  // namespace omig
