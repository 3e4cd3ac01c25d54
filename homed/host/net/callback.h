// SPDX-License-Identifier: Apache-2.0
// Keeps one connection for each visit open to home's homed, for as long as this node's homed is down
// (lib/link/callback.h).
#pragma once

#include <functional>
#include <optional>
#include <vector>

#include "lib/link/host_message.h"
#include "lib/link/sealed.h"

namespace omig::host {

struct CallingVisit {
  pid_t id = 0;
  i32 guest = 0;  // This is the pid at home of any of its guests.
  Token token{};
};

// Returns when `visits` returns nothing. `take` gets each connection on which an order has come, as homed would have
// passed it.
void call_home(const Endpoint& home, const std::function<std::optional<std::vector<CallingVisit>>()>& visits,
               const std::function<void(HostMessage)>& take);

}  // namespace omig::host
