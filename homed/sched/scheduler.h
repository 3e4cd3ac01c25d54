// SPDX-License-Identifier: Apache-2.0
// The scheduler's hands: it gathers the state, asks lib/cluster what to do, and has Moves do it.
#pragma once

#include <memory>
#include <optional>

#include "homed/migrate/moves.h"
#include "lib/cluster/explain.h"

namespace omig {

// Whether processes could go there: it is alive, speaks with us, and can be reached. One whose own news arrive, but
// that nobody reaches (a packet filter), looks idle, and every move to it would keep others from theirs for seconds.
bool within_reach(const Daemon& daemon, const cluster::Seen& node, i64 now_ms);
bool has_queue_beside_idle_node(const Daemon& d, const cluster::NodeLoad& own);
// What lib/cluster needs to know of this moment.
cluster::PlacementState placement_state(Daemon& daemon);
// Where one process would be best off; nothing: where it is.
std::optional<cluster::Seen> best_place(Daemon& daemon, const VisitorKey& key);

// A record of what is about to be tried, and of how it ended.
MoveRecord record_of(Daemon& daemon, const cluster::MoveDecision& decision, const VisitorKey& key, std::string cause,
                     std::string reason);
MoveRecord concluded(MoveRecord record, const MoveResult& result);
// Adds a move for the load to the costs of one of this node's processes.
void charge_departure(Daemon& daemon, pid_t pid, const MoveResult& result);
// Returns true if such costs keep it at home (lib/cluster/move_balance.h).
bool is_unprofitable(const Daemon& daemon, const Process& process);

// It is not considered until then.
void bar(Daemon& daemon, const VisitorKey& key, i64 until_ms);

// So many moves may be under way from here: a program that forks ten children spreads in one wave, but those that are
// under way stand still.
inline constexpr u32 kMovesAtOnce = 8;
// Moves share the link, so those that together take it for more than about two seconds go one after the other: the
// first then relieves this node early. Smaller ones go side by side, because each spends most of its time waiting.
inline constexpr u64 kBytesAtOnce = 256 << 20, kHuge = 1 << 30;
// May a move of so much memory begin now?
bool has_turn(const Daemon& daemon, u64 bytes);
// A move that is under way, however it ends.
struct OnItsWay {
  OnItsWay(Daemon& daemon, u64 memory_bytes)
      : d(daemon), huge(memory_bytes >= kHuge), bytes(huge ? 0 : std::min(memory_bytes, kBytesAtOnce)) {
    ++d.on_their_way;
    d.huge_on_their_way += huge;
    d.bytes_on_their_way += bytes;
  }
  ~OnItsWay() {
    --d.on_their_way;
    d.huge_on_their_way -= huge;
    d.bytes_on_their_way -= bytes;
  }
  OnItsWay(const OnItsWay&) = delete;
  OnItsWay& operator=(const OnItsWay&) = delete;
  Daemon& d;
  const bool huge;
  const u64 bytes;
};

// What the policy makes of a process that runs here; empty: it does not.
cluster::Explanation explanation(Daemon& daemon, const VisitorKey& key);

class Scheduler {
 public:
  Scheduler(Daemon& daemon, Moves& moves) : d_(daemon), moves_(moves), timer_(daemon.io) {}

  awaitable<void> run();
  // There is news about loads: decide soon instead of at the next tick.
  void poke();
  // Follows how far each guest has fallen behind. This is called after each scan.
  void review_guests();

 private:
  void decide();
  void place_parked();
  awaitable<void> carry_out(cluster::MoveDecision decision, VisitorKey key, MoveRecord record,
                            std::shared_ptr<OnItsWay> counted);

  Daemon& d_;
  Moves& moves_;
  asio::steady_timer timer_;
  u64 rounds_ = 0;
  i64 decided_ms_ = 0;
  i64 sampled_ms_ = 0;
  bool poked_ = false;
};

}  // namespace omig
