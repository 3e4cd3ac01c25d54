// SPDX-License-Identifier: Apache-2.0
// Admits users of the cluster to the directories that this node exports, and gets this node's users admitted to those
// of others (docs/internals/mfs.md). homed touches no file: it starts a server for each connection.
#pragma once

#include "homed/api/operation_table.h"
#include "homed/cluster/peers.h"
#include "homed/migrate/moves.h"

namespace omig::api {

class MfsExports {
 public:
  MfsExports(Daemon& daemon, Moves& moves, const Peers& peers);

  awaitable<Json> ask_for_ticket(const Request& request);

 private:
  struct Grant {
    Json terms;               // The server is told these.
    std::string fingerprint;  // It is empty if this node itself has asked.
    u64 generation = 0;
  };
  struct Server {
    Grant grant;
    pid_t pid = 0;
    Fd socket;  // The server executes no call after this is closed.
  };

  std::string directories_for(const std::string& purpose) const;
  Json give_ticket(const Peer& peer, const Json& request);
  bool holds(const Grant& grant) const;
  void serve(const Grant& grant, const Fd& connection);
  void review();

  Daemon& d_;
  Moves& moves_;
  const Peers& peers_;
  OneTime<std::array<u8, 16>, Grant> tickets_{256};
  std::list<Server> servers_;
  asio::steady_timer next_review_{d_.io};
};

}  // namespace omig::api
