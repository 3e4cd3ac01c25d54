// SPDX-License-Identifier: Apache-2.0
// Gossip without repeating what has not changed. Two nodes exchange twelve bytes about each node that they know, and
// whole entries only where those differ. Pure: time comes from the caller.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "lib/cluster/window.h"

namespace omig::cluster {

// It says that a node's entry with this sequence number was made so long ago, and had this digest.
struct Heartbeat {
  u16 id = 0;
  u16 age_10ms = 0;
  u32 digest = 0;
  u32 seq = 0;  // These are the low bits.
};

// Entries have the same digest if they differ only as much as those of an idle node do from second to second.
u32 digest_of(const NodeEntry& entry);

Heartbeat heartbeat_of_own(const NodeEntry& entry);
std::vector<Heartbeat> heartbeats_of(const Window& window, i64 now_ms);
std::string encode_heartbeats(const std::vector<Heartbeat>& heartbeats);
// Returns none if the text is malformed.
std::vector<Heartbeat> decode_heartbeats(std::string_view text);

struct Differences {
  std::vector<u32> to_send;           // The other node lacks these entries. Its stalest come first.
  std::vector<u32> to_ask_for;        // We lack these.
  std::vector<Heartbeat> to_refresh;  // It has these entries, but ours are fresher.
};

// Takes the heartbeats that are fresher than the window's entries, and compares the rest.
Differences take_heartbeats(Window& window, std::vector<Heartbeat> theirs, i64 now_ms);

}  // namespace omig::cluster
