// SPDX-License-Identifier: Apache-2.0
// Handlers of the operations that describe and move processes and guests.
#pragma once

#include "homed/api/operation_table.h"
#include "homed/api/remote_processes.h"
#include "homed/api/turns.h"
#include "homed/migrate/moves.h"

namespace omig::api {

class ProcessHandlers {
 public:
  ProcessHandlers(Daemon& daemon, Moves& moves) : d_(daemon), moves_(moves), remote_(daemon) {}

  awaitable<Json> list(const Request& request);
  awaitable<Json> where(const Request& request);
  // Says what keeps a process from moving, what the policy of its present node makes of it, and how its last move went.
  awaitable<Json> why(const Request& request);
  awaitable<Json> migrate(const Request& request);
  awaitable<Json> move_log(const Request& request);

  // See OperationTable::IsForeignProcess.
  bool is_foreign(pid_t pid, const Asker& asker) const;

 private:
  Daemon& d_;
  Moves& moves_;
  RemoteProcesses remote_;
  Turns why_rate_limit_;
};

}  // namespace omig::api
