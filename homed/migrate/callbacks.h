// SPDX-License-Identifier: Apache-2.0
// Orders to the hosts of this node's processes. A host whose own homed is down is reached through the connection that
// it has opened to this node (lib/link/callback.h).
#pragma once

#include <map>

#include "homed/migrate/commander.h"
#include "homed/process/processes.h"
#include "lib/link/conversation.h"

namespace omig {

class Callbacks {
 public:
  // Reads the rest of a CallbackHello, and takes the socket if that proves the token of a process that is away.
  awaitable<void> accept(tcp::socket& socket, TicketHello beginning, const std::map<pid_t, Process>& processes);
  // Forgets the connections that their hosts have closed.
  void sweep();
  // Returns nothing if the host cannot be reached, or does not answer in time.
  awaitable<std::optional<Json>> command(HostAddress host, Json order, milliseconds timeout);

 private:
  std::map<Token, Fd> connections_;
};

}  // namespace omig
