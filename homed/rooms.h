// SPDX-License-Identifier: Apache-2.0
// The whole daemon, put together. Nothing listens or watches until it is started (main.cpp).
#pragma once

#include "homed/api/control.h"
#include "homed/cluster/members.h"
#include "homed/cluster/peers.h"
#include "homed/lending/lender.h"
#include "homed/migrate/address_follower.h"
#include "homed/migrate/stopped_guests.h"
#include "homed/monitor/monitor.h"
#include "homed/sched/child_watch.h"
#include "homed/sched/scheduler.h"
#include "homed/sched/usher.h"

namespace omig {

struct Rooms {
  Rooms(Config config, Credentials credentials, bool listen_given)
      : daemon(io, std::move(config), std::move(credentials)), members(daemon, moves, peers, listen_given) {
    peers.on_revoked = [this] { members.note_partners(); };
    serve_stopped_guests(daemon, moves);
  }
  // Coroutines that still wait go first, for what they hold points into the rooms; whose sockets need `io` in turn.
  ~Rooms() { io.shutdown(); }

  struct Loop : asio::io_context {
    Loop() : io_context(1) {}
    using io_context::shutdown;
  } io;
  Daemon daemon;
  Moves moves{daemon};
  Scheduler scheduler{daemon, moves};
  Peers peers{daemon, [this] { scheduler.poke(); }};
  Starts starts{daemon, moves};
  ChildWatch children{daemon, starts};
  Usher usher{daemon, moves};
  lending::Lender lender{daemon, moves};
  Warden warden{daemon, moves};
  AddressFollower addresses{daemon};
  Members members;
  monitor::Monitor monitor{daemon, peers};
  Control control{daemon, moves, peers, members, starts, monitor.operations()};
};

}  // namespace omig
