// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/start.h"

#include <algorithm>
#include <limits>
#include <tuple>

#include "lib/cluster/classic.h"
#include "lib/cluster/programs.h"
#include "lib/cluster/seed.h"

namespace omig::cluster {

namespace {

constexpr double kNowhere = std::numeric_limits<double>::max();
constexpr double kNotWorthAWait_s = 0.004;  // about what asking around took
constexpr double kLongestForMemory_s = 4;
constexpr u32 kLastOffers = 3;
constexpr double kAsFast = 1.0001;
constexpr double kLittle = 1.05;       // a penalty of being away that does not matter
constexpr double kStartsLeave = 0.05;  // of home's memory is free with the process; it is no arrival there
constexpr double kAsTold = 1.15;       // an offer is good if the target is about as it said

class Start {
 public:
  Start(const StartView& view, u64 seed, const Policy& policy) : v_(view), seed_(seed), policy_(policy) {
    for (const std::vector<NodeLoad>* const nodes : {&v_.known, &v_.answers})
      for (const NodeLoad& n : *nodes)
        if (alone_at(n) < alone_at(*fastest_)) fastest_ = &n;
    best_alone_ = alone_at(*fastest_);
    home_cost_ = cost_at(v_.home);
    at_once_ = home_cost_;
    for (const NodeLoad& n : v_.answers) at_once_ = std::min(at_once_, cost_at(n));
  }

  StartStep step() const {
    const bool free_here = v_.home.load() + v_.job.demand <= std::max(v_.home.cpus, v_.job.demand);
    if (home_cost_ != kNowhere && ends_sooner_at_home()) return {};
    if (home_cost_ <= ideal()) {
      const u32 roomier = free_here && leaves_easily() ? roomier_node() : 0;
      if (roomier == 0) return {};
      MoveDecision offer = offer_to(roomier, 1.1 * ideal(roomier));
      offer.own_cpu = true;
      return {StartStep::Kind::offer, offer};
    }
    if (home_cost_ != kNowhere && is_too_slow_away()) return {};
    if (const u32 next = next_to_ask(); next != 0) {
      MoveDecision offer = offer_to(next, 1.1 * ideal(next));  // the target wants a margin; between speeds lies more
      offer.own_cpu = true;
      return {StartStep::Kind::offer, offer};
    }
    if (at_once_ == kNowhere) return wait_for_memory();
    const double patience = std::min(policy_.longest_wait_s, policy_.patience_s * (at_once_ / ideal() - 1));
    if (patience - v_.waited_s > kNotWorthAWait_s) return wait(patience - v_.waited_s);
    return last_offer();
  }

 private:
  // What it costs where nobody else is. Less than a CPU (a quota) is a slow one.
  double alone_at(const NodeLoad& n) const { return slowness(v_.job.demand, n.cpus, n.speed); }
  double cost_at(const NodeLoad& n) const {
    if (!has_memory(n, v_.job.rss_bytes, n.id == v_.home.id ? kStartsLeave : kArrivalsLeave)) return kNowhere;
    if (n.id != v_.home.id && home_cost_ != kNowhere && belongs_at_home(v_.job, v_.home, n, v_.links)) return kNowhere;
    return penalty_at(n.id) * cost_of_adding(n.load(), v_.job.demand, n.cpus, n.speed);
  }
  // The move of a very short program and its first calls take about as long as it computes.
  bool ends_sooner_at_home() const {
    const double cpu_ms = v_.job.usual_cpu_ms;
    const double queued_ms = cpu_ms * ((v_.home.load() + 1) / std::max(v_.home.cpus, 1.0) - 1);
    return cpu_ms > 0 && cpu_ms < kShortestPlaced_ms && queued_ms < kShortestPlaced_ms;
  }
  bool is_too_slow_away() const {
    const auto is_too_slow = [&](const NodeLoad& n) { return belongs_at_home(v_.job, v_.home, n, v_.links); };
    return !(v_.known.empty() && v_.answers.empty()) && std::ranges::all_of(v_.known, is_too_slow) &&
           std::ranges::all_of(v_.answers, is_too_slow);
  }
  bool is_easy_at(u32 id) const { return penalty_of(v_.job, id, v_.links) < kLittle; }
  // The home of many needs its CPUs for those that are slow elsewhere.
  bool leaves_easily() const {
    return v_.job.calls_known && is_easy_at(0) && v_.home.load() + v_.job.demand + policy_.spare > v_.home.cpus;
  }
  u32 roomier_node() const {
    if (v_.asked.size() >= 2) return 0;
    std::tuple best{v_.home.load() - 1, u64{0}, u32{0}};
    for (const NodeLoad& n : v_.known)
      if (may_ask(n.id) && alone_at(n) <= best_alone_ * kAsFast && has_memory(n, v_.job.rss_bytes) &&
          is_easy_at(n.id))
        best = std::min(best, std::tuple(n.load(), mix(seed_ ^ n.id), n.id));
    return std::get<2>(best);
  }
  // A crowd is slow until somebody in it ends; calls that travel are slow for a life, and keep a CPU for longer.
  // That goes for the work of a call. While it is on the wire, the CPU is free for others.
  double penalty_at(u32 id) const {
    if (id == v_.home.id) return 1;
    const Candidate& job = v_.job;
    const Candidate calls{.home_id = job.home_id, .calls_per_s = job.calls_per_s, .calls_known = job.calls_known};
    const double work = penalty_of(job.kind == JobKind::none ? calls : job, id) - 1;
    return penalty_of(job, id, v_.links) + (policy_.calls_cost - 1) * work;
  }
  // A CPU of the fastest kind for it alone, away from home: behind that node's link, or else behind a usual one.
  double ideal(u32 id = 0) const { return best_alone_ * penalty_at(id); }

  MoveDecision offer_to(u32 id, double limit) const {
    MoveDecision offer{v_.job.pid, v_.job.home_id, id, v_.job.demand, v_.job.rss_bytes};
    offer.relief = limit;
    offer.usual_cpu_ms = v_.job.usual_cpu_ms;
    offer.penalty = penalty_at(id);
    return offer;
  }

  bool may_ask(u32 id) const { return id != v_.home.id && std::ranges::find(v_.asked, id) == v_.asked.end(); }
  // Gossip may be wrong about a node's load, but behind a slow link even a free CPU of the fastest kind is no gain.
  bool is_too_far(u32 id) const {
    return cost_at({.id = id, .cpus = fastest_->cpus, .speed = fastest_->speed}) == kNowhere;
  }

  // 0: everybody who should be asked has been.
  u32 next_to_ask() const {
    if (v_.asked.size() < policy_.shortlist) {
      std::tuple best{kNowhere, u64{0}, u32{0}};
      for (const NodeLoad& n : v_.known)
        if (may_ask(n.id) && cost_at(n) < home_cost_)
          best = std::min(best, std::tuple(cost_at(n) * n.handicap(), mix(seed_ ^ n.id), n.id));
      if (std::get<2>(best) != 0) return std::get<2>(best);
    }
    if (v_.asked.size() < policy_.shortlist + policy_.strangers) {
      const auto it = std::ranges::find_if(v_.strangers, [&](u32 id) { return may_ask(id) && !is_too_far(id); });
      if (it != v_.strangers.end()) return *it;
    }
    return 0;
  }

  StartStep wait(double wait_s) const {
    StartStep step{StartStep::Kind::wait, offer_to(0, at_once_), wait_s};
    step.offer.penalty = penalty_at(0);
    step.offer.own_cpu = at_once_ != kNowhere;  // without memory anywhere, a place is enough
    for (const NodeLoad& n : v_.answers)
      if (alone_at(n) * step.offer.penalty < at_once_) step.notes.push_back(n.id);
    return step;
  }

  // No room anywhere: ever less often asked, and not for ever. At home it then takes its turn by age, so that the large
  // are not passed over for good by the small that still fit.
  StartStep wait_for_memory() const {
    if (v_.waited_s >= kLongestForMemory_s) return {};
    return wait(std::max(policy_.longest_wait_s, v_.waited_s));
  }

  StartStep last_offer() const {
    const NodeLoad* best = nullptr;
    for (const NodeLoad& n : v_.answers)
      if (cost_at(n) < home_cost_ && (best == nullptr || cost_at(n) < cost_at(*best))) best = &n;
    if (best != nullptr && v_.last_offers < kLastOffers)
      return {StartStep::Kind::offer,
              offer_to(best->id, kAsTold * penalty_at(best->id) *
                                     cost_of_adding(best->load(), v_.job.demand, best->cpus, best->speed))};
    return home_cost_ == kNowhere ? wait_for_memory() : StartStep{};
  }

  const StartView& v_;
  u64 seed_;
  const Policy& policy_;
  const NodeLoad* fastest_ = &v_.home;
  double best_alone_, home_cost_, at_once_;
};

}  // namespace

StartStep next_step(const StartView& view, u64 seed, const Policy& policy) {
  const auto at = [&](u32 id) {
    StartStep step;
    if (id == view.home.id) return step;
    step.kind = StartStep::Kind::offer;
    step.offer = {view.job.pid, view.job.home_id, id, view.job.demand, 0};
    step.offer.urgent = true;  // these rules do not ask
    return step;
  };
  switch (policy.start) {
    case StartRule::home: return {};
    case StartRule::round_robin: return view.strangers.empty() ? StartStep{} : at(view.strangers.front());
    case StartRule::least_loaded: return at(least_loaded_start(view.home, view.known, seed));
    case StartRule::opportunity: return at(least_opportunity_start(view.home, view.known, view.job, seed));
    case StartRule::probe: break;
  }
  return Start(view, seed, policy).step();
}

}  // namespace omig::cluster
