// SPDX-License-Identifier: Apache-2.0
// A stopped process cannot come home, because its deputy is stopped too. If the node that it visits is about to be
// switched off, its home continues it for the time of its return, and then stops it again.
#pragma once

#include "homed/daemon.h"

namespace omig {

class Moves;

// Has this homed answer such requests for its own processes, and sets Hooks::kill_visit.
void serve_stopped_guests(Daemon& d, Moves& moves);
// Returns true if the guest's home has continued it and is taking it back.
awaitable<bool> ask_home_to_continue(Daemon& d, Moves& moves, VisitorKey guest);

}  // namespace omig
