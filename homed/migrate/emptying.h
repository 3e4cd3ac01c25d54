// SPDX-License-Identifier: Apache-2.0
// Emptying a node: its own processes home, its guests out. For the orders bring and expel, and before it changes or
// leaves its cluster.
#pragma once

#include <functional>

#include "homed/daemon.h"

namespace omig {

class Moves;

// The client that ordered it, who may want to hear how far it is: {"progress":{"moved","left"}} messages.
class Listener {
 public:
  using Send = std::function<awaitable<bool>(const Json&)>;
  explicit Listener(Send send) : send_(std::move(send)) {}  // empty: the client wants none
  awaitable<bool> tell(Json progress);  // if it is news to a client that wants it; false: the client has gone

 private:
  Send send_;
  Json told_;
};

enum class Emptied { own, guests };
enum class StoppedGuests : u8 { stay, go };  // See stopped_guests.h.

inline constexpr std::chrono::seconds kLatestKill{600};  // a client waits for a word for 660

// Sends for all own processes, or sends all guests home, and returns when nobody is left or who is left cannot be
// moved: {"ok","moved","failed":[{"pid","home","reason"}],"ended":[{"pid","home"}]}. The caller sees to it that no
// other one leaves, or comes. `kill_after`, for guests: they are tried for so long, and who is here then is ended.
awaitable<Json> empty(Daemon& daemon, Moves& moves, Listener& listener, Emptied what,
                      std::optional<std::chrono::seconds> kill_after = {}, StoppedGuests stopped = StoppedGuests::stay);

}  // namespace omig
