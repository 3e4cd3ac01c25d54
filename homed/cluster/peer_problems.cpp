// SPDX-License-Identifier: Apache-2.0
// The part of Peers that records why a peer cannot be talked to, for `omctl nodes` and the scheduler.
#include <algorithm>

#include "homed/cluster/peers.h"

namespace omig {

u64 Peers::incarnation_at(Endpoint peer) const {
  const auto at = std::ranges::find(d_.window.all(), peer, [](const auto& n) { return n.second.entry.endpoint; });
  return at == d_.window.all().end() ? 0 : at->second.entry.incarnation;
}

// A failure to reach a node says nothing once that node has started again, at this address or another.
bool Peers::is_outdated(Endpoint peer) const {
  const auto talk = talking_.find(peer);
  return doors_.is_vacated(peer) || (talk != talking_.end() && incarnation_at(peer) > talk->second->tried_incarnation);
}

void Peers::problem(Endpoint peer, std::string text) {
  if (const auto talk = talking_.find(peer); talk != talking_.end() && !text.empty()) {
    if (doors_.is_vacated(peer)) return;
    talk->second->tried_incarnation = incarnation_at(peer);
  }
  if (d_.problems[peer] == text) return;
  if (text.empty()) {
    log("peer {} is reachable", peer.text());
  } else {
    log("peer {}: {}", peer.text(), text);
  }
  d_.problems[peer] = std::move(text);
}

}  // namespace omig
