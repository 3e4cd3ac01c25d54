// SPDX-License-Identifier: Apache-2.0
// Draining another node and changing its settings. Nobody has rights on a node from elsewhere unless its own
// administrator has turned on `remote_admin`.
#pragma once

#include "homed/api/operation_table.h"
#include "homed/cluster/members.h"
#include "homed/cluster/peers.h"
#include "homed/migrate/moves.h"

namespace omig::api {

class RemoteAdmin {
 public:
  RemoteAdmin(Daemon& daemon, Moves& moves, Peers& peers, Members& members);
  RemoteAdmin(const RemoteAdmin&) = delete;
  RemoteAdmin& operator=(const RemoteAdmin&) = delete;

  // Passes {"op":"administer","node":NODE,"action":ACTION} on to that node, and returns its answer.
  awaitable<Json> ask(const Request& request);

 private:
  Json obey(const Json& order);
  awaitable<void> drain_guests();

  Daemon& d_;
  Moves& moves_;
  Peers& peers_;
  Members& members_;
  bool is_draining_ = false;
};

}  // namespace omig::api
