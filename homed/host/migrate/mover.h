// SPDX-License-Identifier: Apache-2.0
// `omig-host mover`: the long-lived process that sends one user's programs away from their home.
//
// homed starts it with one end of a SOCK_SEQPACKET socket pair. Each packet is one JSON object:
//   order    {"id", "pid", "to": "A.B.C.D:PORT", "node", "home", "job", "patience", "multipath", "may_grow", "ticket"}
//   answer   the "id" and the fields of move_report(). Answers come in the order in which the moves end.
//   session  {"op": "files", "nonce", "secret", "cipher"} with a connection, for the FileServer. It has no answer.
// The ticket is optional. The mover ends when homed has closed the socket, and all moves and sessions are over. Killing
// it is safe at any time.
#pragma once

#include <optional>
#include <string>

#include "homed/host/migrate/mover_rights.h"
#include "lib/os/fd.h"

namespace omig::host {

struct MoverOptions {
  Fd orders;
  std::string state_dir;
  std::optional<UserRights> user;  // A mover that root has started changes to this user.
};

// Returns the exit status.
int run_mover(MoverOptions options);

}  // namespace omig::host
