// SPDX-License-Identifier: Apache-2.0
// What homed offers to the users of its node, put together: the table of operations (its rows are in control.cpp),
// homed.sock, which serves the table, and announce.sock, where new programs report.
#pragma once

#include "homed/api/announce_socket.h"
#include "homed/api/control_socket.h"
#include "homed/api/mfs_exports.h"
#include "homed/api/operation_table.h"
#include "homed/api/placement.h"
#include "homed/api/process_handlers.h"
#include "homed/api/remote_admin.h"
#include "homed/cluster/members.h"
#include "homed/cluster/peers.h"
#include "homed/migrate/moves.h"
#include "homed/sched/starts.h"

namespace omig {

class Control {
 public:
  // `more` are the rows of those parts of the daemon that bring their own.
  Control(Daemon& daemon, Moves& moves, Peers& peers, Members& members, Starts& starts,
          std::vector<api::Operation> more);

  // Opens both sockets. The table works without them.
  void start();
  void flush_announcements() { announce_socket_.flush(); }
  void follow_lock(pid_t pid) { placement_.follow_lock(pid); }
  void count_announced_load() { announce_socket_.count_load(); }
  const api::OperationTable& table() const { return table_; }

 private:
  api::ProcessHandlers processes_;
  api::Placement placement_;
  api::RemoteAdmin remote_admin_;
  api::MfsExports exports_;
  api::OperationTable table_;
  api::ControlSocket control_socket_;
  api::AnnounceSocket announce_socket_;
};

}  // namespace omig
