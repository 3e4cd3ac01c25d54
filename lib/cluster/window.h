// SPDX-License-Identifier: Apache-2.0
// The directory of the cluster: every node's name and address with the freshest news of it (gossip.h), and how it
// travels as JSON.
#pragma once

#include <nlohmann/json.hpp>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "lib/base/types.h"
#include "lib/cluster/gossip.h"
#include "lib/cluster/load.h"
#include "lib/cluster/processor.h"
#include "lib/link/peer.h"
#include "lib/wire/versions.h"

namespace omig::cluster {

inline constexpr size_t kMaxWindow = 4096;  // nodes; beyond it the stalest make room

inline constexpr size_t kMaxGuestHomes = 16;

// What a node tells others only so that they can show it. A node of an earlier release tells none of it.
struct NodeActivity {
  struct Traffic {
    u64 receive_bytes_per_s = 0, transmit_bytes_per_s = 0;
  };
  std::optional<Traffic> traffic;                // Of the network interface that has its address.
  std::vector<std::pair<u32, u32>> guest_homes;  // A home's id and its number of guests, for the homes with the most.
  bool remote_admin = false;                     // Other nodes may drain it and change its settings.
  // It takes no guests only because of owner_load. Digests leave this out, because all releases must agree on them.
  bool owner_busy = false;
};

struct NodeEntry : NodeLoad {
  std::string name;
  Endpoint endpoint;
  wire::Versions versions{0, 0};  // that it speaks
  u32 guests = 0;
  u32 away = 0;          // its own processes that are elsewhere
  bool quiet = false;    // says nothing of its load
  std::string identity;  // its fingerprint (lib/link/identity.h)
  NodeActivity activity;
  std::optional<Processor> processor;  // A node of an earlier release does not tell it.
  bool is_rootless = false;            // Its homed serves only the user who runs it.
  bool protects_guests = false;        // It may be switched off at any time, so processes come to it protected.
  bool checks_keyed_digests = false;   // Its hosts need no SHA-256 of a file (homed/host/store/file_digest.h).
};

// A node is known by its certificate and name, whatever its address. Cloned disks share a certificate, but not a name.
inline bool is_same_node(const NodeEntry& a, const NodeEntry& b) {
  return !a.identity.empty() && a.identity == b.identity && a.name == b.name;
}

nlohmann::json to_json(const NodeEntry& entry);
// Nothing if a field is missing, of a wrong type or out of range.
std::optional<NodeEntry> entry_from_json(const nlohmann::json& json);

using Seen = Heard<NodeEntry>;

class Window {
 public:
  // The living node whose number or name a newcomer would take; nullptr: none. The first to have them keeps them.
  const NodeEntry* conflict(const NodeEntry& entry, i64 now_ms) const;
  // True if it was news: a new node, or a newer entry. An entry in conflict is not taken.
  bool merge(const NodeEntry& entry, i64 age_ms, i64 now_ms);
  // The node has made a later entry that says the same.
  void renew(u32 id, u64 seq, i64 produced_ms);
  // The whole window as sent in gossip; doors.h takes it in.
  nlohmann::json to_json(i64 now_ms, size_t max_entries) const;
  // The same of these nodes only.
  nlohmann::json to_json(i64 now_ms, std::span<const u32> ids) const;
  void forget_old(i64 now_ms) { news_.forget_old(now_ms); }
  // It did not answer: no decision counts on it until there is newer news of it.
  void suspect(u32 id) { news_.suspect(id); }

  const Seen* find(u32 id) const { return news_.find(id); }
  const Seen* find(const std::string& name_or_id) const;
  const Gossip<NodeEntry>::Known& all() const { return news_.all(); }

 private:
  Gossip<NodeEntry> news_{kMaxWindow};
};

}  // namespace omig::cluster
