// SPDX-License-Identifier: Apache-2.0
// Runs scripts on other machines through ssh, and finds out where a host's name leads.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "lib/link/peer.h"
#include "tools/omctl/deploy/child.h"

namespace omig::deploy {

struct SshTask {
  std::string host, ssh, script;
};

using TaskDone = std::function<void(const std::string& host, const CapturedChild::Result&)>;

// Runs several at once, and calls `done` in their order. `appendix` follows each script on stdin. Under
// DelayedSignals, a signal keeps further ones from starting.
void run_tasks(const std::vector<SshTask>& tasks, const std::string& appendix, const TaskDone& done);

struct SshTarget {
  std::optional<Endpoint> address;
  bool is_this_machine = false;  // If it is false, only a login can tell.
};

// Asks ssh's configuration and the resolver, without logging in.
SshTarget resolve_target(const std::string& ssh, const std::string& host);

inline std::string without_user(const std::string& host) { return host.substr(host.rfind('@') + 1); }

}  // namespace omig::deploy
