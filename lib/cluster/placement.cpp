// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/placement.h"

#include <algorithm>
#include <cmath>
#include <tuple>

#include "lib/cluster/away_cost.h"
#include "lib/cluster/classic.h"
#include "lib/cluster/seed.h"
#include "lib/cluster/short_runs.h"

namespace omig::cluster {

namespace {

constexpr u32 kMinSamples = 2;
constexpr i64 kMinResidence_ms = 1'500;  // at a node it has come to; doubled by every further move
constexpr i64 kMaxResidence_ms = 60'000;
constexpr double kMargin = 0.05;         // of the source's relief, kept as hysteresis
constexpr double kUnknownPenalty = 1.1;  // nobody knows yet how much it calls home
constexpr double kLeastPenalty = 1.01;   // a tie is no reason to leave
constexpr double kMostPenalty = 100;
constexpr double kQuiet = 0.04;   // of its time spent with that: a guest that does no more does not miss its home
constexpr double kHorizon_s = 4;  // of starts at a target count as if they were there already
constexpr double kLargeProcessBytes = 200e6;
constexpr double kMoveFixed_s = 0.005;
constexpr double kMoveBytes_per_s = 1e9;
constexpr double kLeastExpected_s = 1, kMostExpected_s = 10;  // of its life, once it is there
// Targets that are weighed for each process, the emptiest; beyond that a decision would cost more with every node.
constexpr size_t kMostWeighed = 48;

// How full a node is for something that has memory to carry there. Where processes start all the time, a CPU that is
// free for a moment belongs to the next of them: what moves there stays long, and all that come meanwhile are the worse
// for it. A small process can leave again as easily as a new one starts elsewhere.
double lasting_load(const NodeLoad& n, double bytes = kLargeProcessBytes) {
  return n.load() + n.coming * kHorizon_s * std::clamp(2 * bytes / kLargeProcessBytes - 1, 0.0, 1.0);
}

// Seconds a second that its calls take longer at that node than at home, at the rate of now.
double waits_away(const Candidate& c, u32 target_id, const Links& links) {
  if (c.kind == JobKind::cpu) return 0;
  if (c.kind == JobKind::io) return kMostPenalty - 1;
  const double now_s = links.call_s(c.away ? c.home_id : target_id);
  const double call_s = target_id == c.home_id ? now_s : std::max(now_s, links.call_s(target_id));
  // Bytes travel while it computes, so a link holds it up only by what it cannot carry in that time.
  const double behind_s = links.move_s(c.away ? c.home_id : target_id, c.bytes_per_s) - c.cpu_per_s;
  return c.calls_per_s * call_s + c.local_calls_per_s * kLocalCall_s + std::max(c.bytes_per_s * kByte_s, behind_s);
}
// The same for each second that it computes: one that gets a tenth of a CPU makes a tenth of the calls, and all of them
// where it has a CPU to itself.
double slower_away(const Candidate& c, u32 target_id, const Links& links) {
  const double waits = waits_away(c, target_id, links);
  return c.kind == JobKind::none ? waits / std::max(c.cpu_per_s, kLeastCpu_per_s) : waits;
}
// A guest that waits for its home more than it computes looks idle where it is; it is none the less badly placed.
bool misses_home(const Candidate& c, const Links& links) { return c.away && waits_away(c, c.home_id, links) > kQuiet; }

// Returns the least load that leaves no CPU free for this demand.
double load_that_fills(double demand, double cpus) { return std::max({cpus, demand, 1.0}) + kMinDemand - demand; }

// A move is work for both nodes. At a target without a free CPU it takes its turn like one more process, and slows all
// the others meanwhile. Returns what a second of that work costs there, and as much again for the source.
double cost_of_working_in_crowd(const NodeLoad& n) {
  if (has_free_cpu(n.load(), 1, n.cpus)) return 0;
  return 2 * cost_of_adding(n.load(), 1, n.cpus, n.speed) * (n.load() + 1) / n.cpus;
}

// Threads that only wake often count as load on a busy node, but would leave its CPU idle. So what a process really
// gets there, or soon will, decides whether another queue is better.
bool is_faster_than_in_queue(const Candidate& c, const NodeLoad& self, const NodeLoad& target) {
  const bool gets_own_cpu =
      c.passing_load > 0 && has_free_cpu(self.load() - c.passing_load - c.demand, c.demand, self.cpus);
  const double cpus = gets_own_cpu ? std::min(c.demand, self.cpus) : c.recent_cpus;
  return cpus * self.speed > c.demand * target.cpus / (target.load() + c.demand) * target.speed;
}

// Returns the slowness that a process suffers while its memory is sent and received. All its threads stand still.
double loss_by_move_s(const Candidate& c, const NodeLoad& self, double cpu_s) {
  return cost_of_adding(0, c.demand, self.cpus, 1) * cpu_s / std::min(self.cpus, 1.0);
}

// Queues and idle CPUs come and go while a pool hands out its tasks or shuts down. So a move waits until the queue has
// cost as much as the move will, which at most doubles that cost.
bool may_queue_pass(const PlacementState& state, const Candidate& c, const MoveDecision& m) {
  constexpr i64 kSure_ms = 1'000;
  if (state.unbalanced_ms.value_or(kSure_ms) >= kSure_ms) return false;
  constexpr double kUnnoticed_s = 0.125;  // This is half the time between two scans.
  const double lasted_s = kUnnoticed_s + static_cast<double>(*state.unbalanced_ms) / 1000;
  const double cpu_s = 2 * sending_ms(c.anonymous_bytes) / 1000;
  return (m.relief - m.penalty * m.cost) * lasted_s < loss_by_move_s(c, state.self, cpu_s);
}

bool worthwhile(double relief, double cost, double penalty) { return relief * (1 - kMargin) > cost * penalty; }

struct Best {
  double gain = 0;
  u64 tie = 0;
  const Candidate* candidate = nullptr;
  NodeLoad* target = nullptr;
  MoveDecision move;
};

struct Weigh {
  const PlacementState& state;
  u64 seed;
  const Policy& policy;

  void consider(const Candidate& c, NodeLoad& target, Best& best) const {
    const Judgement judged = judge(state, c, target, policy);
    if (judged.verdict != Judgement::Verdict::move) return;
    const double gain = judged.move.gain / target.handicap();
    // Ties between equal targets must not fall the same way on every node.
    const u64 tie = mix(seed ^ (u64{target.id} << 32) ^ static_cast<u32>(c.pid));
    if (best.candidate != nullptr && std::pair(gain, tie) <= std::pair(best.gain, best.tie)) return;
    best = {gain, tie, &c, &target, judged.move};
  }
};

// The emptiest first; equal ones in another order on every node, or all would choose among the same few.
void sort_by_room(std::vector<NodeLoad>& targets, u64 seed) {
  const auto rank = [&](const NodeLoad& n) {
    return std::pair(cost_of_adding(lasting_load(n), 1, n.cpus, n.speed), mix(seed ^ n.id));
  };
  std::ranges::sort(targets, {}, rank);
}

struct Leaver {
  const Candidate* candidate;
  NodeLoad* home;  // if that is a target
};

void weigh_targets(const Weigh& weigh, const Leaver& leaver, std::vector<NodeLoad>& targets, Best& best) {
  const u64 bytes = bytes_needed(weigh.state.self, *leaver.candidate);
  size_t weighed = 0;
  for (NodeLoad& target : targets) {
    if (!takes(target, *leaver.candidate) || !has_memory(target, bytes)) continue;
    weigh.consider(*leaver.candidate, target, best);
    if (++weighed < kMostWeighed) continue;
    if (leaver.home != nullptr) weigh.consider(*leaver.candidate, *leaver.home, best);
    return;
  }
}

template <class Eligible>
std::vector<MoveDecision> choose(PlacementState state, u64 seed, u32 limit, const Policy& policy, Eligible eligible) {
  std::vector<MoveDecision> moves;
  std::vector<Leaver> open;
  if (state.others.size() > kMostWeighed) sort_by_room(state.others, seed);
  for (const Candidate& c : state.running) {
    if (!eligible(c)) continue;
    const auto home = std::ranges::find(state.others, c.home_id, &NodeLoad::id);
    open.push_back({&c, home == state.others.end() ? nullptr : &*home});
  }
  // Of thousands some are drawn, others the next time.
  constexpr size_t kMostLeavers = 256;
  if (open.size() > kMostLeavers) {
    const auto drawn = [&](const Leaver& l) { return mix(seed ^ static_cast<u32>(l.candidate->pid)); };
    std::ranges::nth_element(open, open.begin() + kMostLeavers, {}, drawn);
    open.resize(kMostLeavers);
  }
  const Weigh weigh{state, seed, policy};
  while (moves.size() < limit && !open.empty()) {
    Best best;
    for (const Leaver& leaver : open) weigh_targets(weigh, leaver, state.others, best);
    if (best.candidate == nullptr) break;
    // From here on the state is as if the move were done.
    (best.candidate->held ? state.self.held : state.self.runnable) -= best.move.demand;
    state.self.runnable = std::max(0.0, state.self.runnable);
    best.target->reserved += best.move.demand;
    best.target->free_bytes -= std::min(best.target->free_bytes, best.move.rss_bytes);
    std::erase_if(open, [&](const Leaver& leaver) { return leaver.candidate == best.candidate; });
    moves.push_back(best.move);
  }
  return moves;
}

}  // namespace

i64 residence_needed_ms(const Candidate& c) {
  if (c.moves == 0 || (c.moves == 1 && c.queues_in_vain)) return 0;
  i64 needed = kMinResidence_ms;
  for (u32 i = 1; i < c.moves && needed < kMaxResidence_ms; ++i) needed *= 2;
  return std::min(needed, kMaxResidence_ms);
}

Unripe unripe(const Candidate& c, const Links& links) {
  if (c.locked) return Unripe::locked;
  if (c.obstacle) return Unripe::not_movable;
  if (c.kind == JobKind::io && !c.away) return Unripe::io_bound;
  if (c.interactive) return Unripe::interactive;
  if (c.is_unprofitable) return Unripe::unprofitable;
  if (c.lags) return Unripe::no;
  if (!c.started) return Unripe::no;  // nothing has to be known of it, and it costs nothing
  if (c.held) return Unripe::held;
  if (c.age_ms < kMinAge_ms) return Unripe::too_young;
  if (c.is_helper) return Unripe::helper;
  if (c.samples < kMinSamples) return Unripe::unmeasured;
  if (c.demand < kMinDemand && !misses_home(c, links)) return Unripe::idle;
  // That keeps it from going to and fro, and is no reason to be where it can only wait.
  const i64 needed_ms =
      misses_home(c, links) ? std::min(kMinResidence_ms, residence_needed_ms(c)) : residence_needed_ms(c);
  return c.resident_ms < needed_ms ? Unripe::just_came : Unripe::no;
}

bool has_free_cpu(double load, double demand, double cpus) { return load < load_that_fills(demand, cpus); }

bool takes(const NodeLoad& target, const Candidate& c) {
  return (target.accepts || target.id == c.home_id) && !std::ranges::binary_search(c.unfit, target.id);
}

u64 bytes_needed(const NodeLoad& self, const Candidate& c) {
  constexpr double kGrowsFor_s = 10;
  return c.rss_bytes + std::min(static_cast<u64>(kGrowsFor_s * c.growth_per_s), self.free_bytes / 2);
}

// The gain: seconds of slowness saved over the process' expected remaining time (as long as it has lived: lifetimes are
// heavy-tailed; the youngest have a second or more before them on average) once it is there, less the charge for the
// move itself.
Judgement judge(const PlacementState& state, const Candidate& c, const NodeLoad& target, const Policy& policy) {
  using Verdict = Judgement::Verdict;
  const NodeLoad& self = state.self;
  // A guest that waits for its home would compute in that time if it were there.
  const double waits = c.away && target.id == c.home_id ? std::min(1.0, waits_away(c, target.id, state.links)) : 0;
  const double w = std::max(c.demand + waits, 0.1);
  const double bytes = c.started ? static_cast<double>(c.rss_bytes) : 0;
  Judgement judged{Verdict::here_already, {c.pid, c.home_id, target.id, w, c.rss_bytes}};
  if (target.id == self.id) return judged;
  MoveDecision& m = judged.move;
  m.usual_cpu_ms = c.usual_cpu_ms;
  m.work_ms = c.work_ms;
  // What is left of the load of programs that have ended is no reason to leave a CPU that it has to itself.
  const bool has_own_cpu = has_free_cpu(self.load() + waits - w, w, self.cpus);
  const double load = std::min(self.load() + waits, has_own_cpu ? std::max(w, self.cpus) : HUGE_VAL);
  m.relief = relief_of_removing(load, w, self.cpus, self.speed);
  m.cost = cost_of_adding(lasting_load(target, bytes), w, target.cpus, target.speed);
  m.penalty = penalty_of(c, target.id, state.links);
  // It goes on here while its memory travels: what is saved is saved of the time after that. Who has lived for longer
  // than that takes is worth it however slow the network.
  const double sent_bytes = c.anonymous_bytes != 0 ? static_cast<double>(c.anonymous_bytes) : bytes;
  // A busy node must not be preferred to an idle one only because its link has not been measured.
  const double least_s = has_free_cpu(target.load(), 1, target.cpus) ? 0 : state.links.quickest_move_s(sent_bytes);
  const double move_s = std::max(state.links.move_s(target.id, sent_bytes), least_s);
  const double age_s = static_cast<double>(std::min(c.age_ms, c.busy_ms.value_or(c.age_ms))) / 1000;
  m.expected_s = std::clamp(age_s, kLeastExpected_s, kMostExpected_s + move_s) - move_s;
  m.expected_s = std::max(0.0, m.expected_s);
  const double work_s = kMoveFixed_s + bytes / kMoveBytes_per_s;
  // An old process pays that back over more time than its gain is reckoned for.
  const double in_crowd = cost_of_working_in_crowd(target) * kMostExpected_s / std::max(age_s, kMostExpected_s);
  m.charge_s = std::max(policy.charge, in_crowd) * work_s + policy.charge * state.link_wait_s;
  // A guest that has its CPUs gains only the time of its calls, and all its threads lose that of the way home. A CPU
  // there that has only just become free may be between two tasks, or the job may be ending.
  if (has_own_cpu && c.away && target.id == c.home_id) {
    m.charge_s = std::max(m.charge_s, loss_by_move_s(c, self, two_moves_s(c.anonymous_bytes)));
    if (c.home_free_ms && !c.lags) m.expected_s = std::min(m.expected_s, static_cast<double>(*c.home_free_ms) / 1000);
  }
  m.gain = (m.relief - m.penalty * m.cost) * m.expected_s - m.charge_s;
  const bool only_waits = c.kind == JobKind::io || c.lags || (c.demand < kMinDemand && misses_home(c, state.links));
  NodeLoad without = self;
  without.runnable -= w;
  const bool astray =
      target.id != c.home_id && (only_waits || (!c.away && belongs_at_home(c, without, target, state.links)));
  m.urgent = m.lags = c.lags && !astray;
  if (m.lags) m.gain = std::max(m.gain, m.expected_s);
  if (const double fullest = load_that_fills(1, target.cpus); target.load() < fullest)
    m.most_relief = m.penalty * cost_of_adding(fullest, w, target.cpus, target.speed) / (1 - kMargin);
  // Loads are uncertain by half of such a process, and a move between two busy nodes gets no more work done.
  const double cost_if_fuller =
      cost_of_adding(target.load() + kMinDemand * std::max(w, 1.0), w, target.cpus, target.speed);
  const bool is_only_shuffle = in_crowd > 0 && (m.relief <= std::min(m.penalty, 1.0) * cost_if_fuller ||
                                                is_faster_than_in_queue(c, self, target));
  const bool is_early = !has_own_cpu && may_queue_pass(state, c, m);
  judged.verdict = !takes(target, c)                            ? Verdict::closed
                   : !has_memory(target, bytes_needed(self, c)) ? Verdict::no_memory
                   : m.lags                                     ? Verdict::move
                   : astray                                     ? Verdict::too_many_calls
                   : is_only_shuffle                            ? Verdict::no_better
                   : !worthwhile(m.relief, m.cost, m.penalty)   ? Verdict::no_better
                   : m.gain <= 0                                ? Verdict::not_worth_it
                   : is_early                                   ? Verdict::queue_may_pass
                                                                : Verdict::move;
  return judged;
}

double penalty_of(const Candidate& c, u32 target_id, const Links& links) {
  const double slower = slower_away(c, target_id, links);
  const double away = std::clamp(1 + slower, kLeastPenalty, kMostPenalty);
  if (target_id != c.home_id) return c.calls_known || c.kind != JobKind::none ? away : std::max(away, kUnknownPenalty);
  return slower > kQuiet ? 1 / away : 1.0;
}

bool belongs_at_home(const Candidate& c, const NodeLoad& home, const NodeLoad& target, const Links& links) {
  const Calls rates{c.calls_per_s, c.local_calls_per_s, c.bytes_per_s};
  return c.kind == JobKind::none && belongs_at_home(rates, links.call_s(target.id), tolerable_slowdown(home, target));
}

bool has_memory(const NodeLoad& node, u64 bytes, double left_free) {
  if (node.total_bytes == 0) return true;
  const double left = static_cast<double>(node.free_bytes) - static_cast<double>(bytes);
  return left >= left_free * static_cast<double>(node.total_bytes);
}

std::vector<MoveDecision> decide(const PlacementState& state, u64 seed, const Policy& policy) {
  switch (policy.move) {
    case MoveRule::none: return {};
    case MoveRule::threshold: return decide_by_threshold(state, seed);
    case MoveRule::opportunity: return decide_by_opportunity(state, seed);
    case MoveRule::gain: break;
  }
  const auto ripe = [&](const Candidate& c) {
    return unripe(c, state.links) == Unripe::no && !may_end_too_soon(c, has_clear_target(state, c));
  };
  return choose(state, seed, state.moves_left, policy, ripe);
}

std::vector<MoveDecision> decide_for(const PlacementState& state, i32 pid, u32 home_id, u64 seed) {
  return choose(state, seed, 1, kOmig, [&](const Candidate& c) { return c.pid == pid && c.home_id == home_id; });
}

std::vector<MoveDecision> usher(const PlacementState& state, u64 deficit_bytes, u64 seed) {
  const Candidate* victim = nullptr;
  const auto rank = [&](const Candidate& c) {
    const bool covers = c.rss_bytes >= deficit_bytes;
    // Held before running; among the held the smallest; among the running the smallest that covers, guests before the
    // owner's own, else the largest.
    return std::tuple(!c.held, !c.held && !covers, !c.held && covers && !c.away,
                      c.held || covers ? c.rss_bytes : ~c.rss_bytes, c.pid);
  };
  // If it can be, none that is soon short itself.
  double left_free = kEvictedLeave;
  // A locked one goes nowhere but home, where nobody has to be asked.
  const auto can_go_to = [&](const Candidate& c, const NodeLoad& target) {
    return target.id != state.self.id && takes(target, c) && has_memory(target, c.rss_bytes, left_free) &&
           (!c.locked || target.id == c.home_id);
  };
  // One that no node has room for stays, and must not keep the others here.
  const auto can_go = [&](const Candidate& c) {
    return !c.obstacle && std::ranges::any_of(state.others, [&](const auto& n) { return can_go_to(c, n); });
  };
  for (const double least : {kEvictedLeave, kArrivalsLeave}) {
    left_free = least;
    for (const Candidate& c : state.running)
      if ((victim == nullptr || rank(c) < rank(*victim)) && can_go(c)) victim = &c;
    if (victim != nullptr) break;
  }
  std::vector<MoveDecision> moves;
  if (victim == nullptr) return moves;
  std::vector<std::tuple<double, u64, u32>> targets;
  for (const NodeLoad& target : state.others) {
    if (!can_go_to(*victim, target)) continue;
    const double cost = cost_of_adding(target.load(), victim->demand, target.cpus, target.speed);
    targets.emplace_back(cost * penalty_of(*victim, target.id, state.links), mix(seed ^ target.id), target.id);
  }
  std::ranges::sort(targets);
  for (const auto& [cost, tie, id] : targets) {
    MoveDecision move{victim->pid, victim->home_id, id, victim->demand, victim->rss_bytes};
    move.penalty = penalty_of(*victim, id, state.links);
    move.urgent = true;
    moves.push_back(move);
  }
  return moves;
}

bool accepts(const NodeLoad& target, const MoveDecision& move) {
  if (!target.accepts || !has_memory(target, move.rss_bytes)) return false;
  if (move.urgent) return true;
  if (move.own_cpu && target.load() + move.demand > std::max(target.cpus, move.demand)) return false;
  const double cost = cost_of_adding(target.load(), move.demand, target.cpus, target.speed);
  return worthwhile(move.relief, cost, move.penalty);
}

std::vector<bool> may_run(std::span<const u64> bytes_oldest_first, u64 room_bytes) {
  std::vector<bool> run(bytes_oldest_first.size());
  u64 left = room_bytes;
  for (size_t i = 0; i < run.size(); ++i) {
    run[i] = i == 0 || bytes_oldest_first[i] <= left;
    if (run[i]) left -= std::min(left, bytes_oldest_first[i]);
  }
  return run;
}

bool Tokens::take(i64 now_ms) {
  left_ = std::min(per_s_, left_ + per_s_ * static_cast<double>(now_ms - filled_ms_) / 1000);
  filled_ms_ = now_ms;
  if (left_ < 1) return false;
  left_ -= 1;
  return true;
}

}  // namespace omig::cluster
