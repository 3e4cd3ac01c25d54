// SPDX-License-Identifier: Apache-2.0
// Whom this node gossips with, and when (docs/internals/cluster.md). In a small cluster every node is a neighbour, and
// in a large one a few random ones are. An idle node calls them in turn, so its cost does not grow with the cluster.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <random>
#include <set>

#include "homed/daemon.h"
#include "lib/cluster/doors.h"
#include "lib/cluster/seed.h"

namespace omig {

struct Neighbour {
  Endpoint at;
  Peer peer;                  // This is borrowed for each call.
  bool wants_window = false;  // It is of a release that knows no heartbeats.
  u32 calm_calls = 0;         // So many more calls may carry heartbeats alone.
  bool is_dropped = false;    // What it says from now on is ignored.

  // Only Neighbours uses the rest.
  bool is_regular = true;  // Another is called only to tell it of an idle CPU.
  bool is_in_call = false;
  bool is_due = false;
  bool has_failed = false;
  i64 called_ms = 0;
  i64 heard_ms = 0;  // It has last called this node then, and got its entry in the answer.
};

class Neighbours {
 public:
  // It exchanges gossip on a connection, and returns false if that is of no more use.
  using Exchange = std::function<awaitable<bool>(Neighbour&)>;

  Neighbours(Daemon& daemon, const cluster::Doors& doors, Exchange exchange)
      : d_(daemon), doors_(doors), exchange_(std::move(exchange)) {}

  awaitable<void> run();
  // These are tried even if gossip does not know them. It also ends the silence after say_goodbye().
  void set_configured(std::set<Endpoint> configured);
  // These are tried too. Gossip has forgotten them, and after a long outage they have forgotten this node as well.
  void set_lost(std::set<Endpoint> lost);
  // Calls all neighbours soon, because this node has something to tell.
  void hurry();
  void note_call_from(const Endpoint& peer);
  // Calls all connected neighbours a last time, and returns when they have answered or after a second.
  awaitable<void> say_goodbye();
  // Records and logs why a node cannot be talked to. An empty text says that it can.
  void note_problem(Endpoint peer, std::string text) { note(peer, {std::move(text)}); }
  // Does the same for a node that runs and can be reached, but turns this one away.
  void note_refusal(Endpoint peer, std::string text) { note(peer, {std::move(text), true}); }
  // A failure to reach a node says nothing once that node has started again, at this address or another.
  void forget_outdated_problems();

 private:
  using Map = std::map<Endpoint, std::shared_ptr<Neighbour>>;

  void note(Endpoint peer, Daemon::PeerProblem problem);
  std::set<Endpoint> candidates() const;
  void add(Endpoint at, bool is_regular);
  Map::iterator drop(Map::iterator neighbour);
  void keep_only(const std::set<Endpoint>& wanted);
  void choose(i64 now_ms);
  void choose_among_many(i64 now_ms);
  void offer_idle_cpu(const cluster::NodeEntry& own, i64 now_ms);
  void mark_due(i64 now_ms);
  void start_call(const std::shared_ptr<Neighbour>& neighbour);
  awaitable<void> call(std::shared_ptr<Neighbour> neighbour);

  Daemon& d_;
  const cluster::Doors& doors_;
  const Exchange exchange_;
  asio::steady_timer timer_{d_.io};
  cluster::Chance chance_{std::random_device()()};
  std::set<Endpoint> configured_;
  std::set<Endpoint> expected_;  // These are the configured ones and the lost ones.
  Map neighbours_;
  std::map<Endpoint, u64> failed_incarnations_;  // Each node with a problem was in this one at its last failure.
  bool is_silent_ = false;
  u32 own_digest_ = 0;
  i64 stepped_ms_ = 0, probed_ms_ = 0, offered_ms_ = 0;
};

}  // namespace omig
