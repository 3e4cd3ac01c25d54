// SPDX-License-Identifier: Apache-2.0
// Handlers of the operations on the node as a whole. The table has checked the asker's permission.
#pragma once

#include <optional>

#include "homed/api/operation_table.h"
#include "homed/cluster/peers.h"
#include "homed/migrate/emptying.h"

namespace omig::api {

Json ping(const Daemon& d);
Json list_nodes(Daemon& d, const Peers& peers);
Json guest_totals(const Daemon& d);
Json set_policy(Daemon& d, const Request& request);
Json set_settings(Daemon& d, Peers& peers, const Request& request);

// "bring" and "expel": keeps further processes from leaving, or guests from arriving, and sends the present ones home.
awaitable<Json> drain(Daemon& d, Moves& moves, Peers& peers, Emptied what, const Request& request);
// The precondition of "expel".
std::optional<Json> check_kill_after(const Request& request);

// Reports a drain's progress to the client, if the request asks for that.
Listener progress_of(const Request& request);

}  // namespace omig::api
