// SPDX-License-Identifier: Apache-2.0
// omctl cluster up and down: nodes on other machines, started through ssh as an ordinary user.
#pragma once

#include <string>

#include "lib/cli/command_line.h"

namespace omig::deploy {

struct UpOptions {
  cli::Words hosts;
  std::optional<std::string> hostfile;
  std::string ssh = "ssh";
  std::string listen;
  std::string port = "7946";
  std::string dir;
};

struct DownOptions {
  cli::Words hosts;
  std::optional<std::string> hostfile;
  bool force = false;
};

void add_options(CLI::App& app, UpOptions& options);
void add_options(CLI::App& app, DownOptions& options);

// Both return the exit status.
int cluster_up(UpOptions options, bool json);
int cluster_down(DownOptions options, bool json);

}  // namespace omig::deploy
