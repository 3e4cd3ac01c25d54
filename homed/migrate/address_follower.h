// SPDX-License-Identifier: Apache-2.0
// A deputy reconnects to the address in its anchor. If the visited node has got another one, homed writes that there
// (docs/internals/links.md).
#pragma once

#include <set>
#include <string>

#include "homed/daemon.h"

namespace omig {

class AddressFollower {
 public:
  explicit AddressFollower(Daemon& daemon) : d_(daemon) {}

  // Looks for deputies whose address differs from the one that their node announces. It is called every few seconds.
  void review();

 private:
  awaitable<void> follow(std::string node, Endpoint announced);

  Daemon& d_;
  std::set<std::string> nodes_in_work_;
};

}  // namespace omig
