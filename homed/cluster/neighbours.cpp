// SPDX-License-Identifier: Apache-2.0
#include "homed/cluster/neighbours.h"

#include <algorithm>

#include "lib/cluster/heartbeats.h"

namespace omig {
namespace {

constexpr i64 kStep_ms = 500;          // An idle node makes one call in this time.
constexpr i64 kCallEvery_ms = 950;     // A busy one calls each neighbour at every second step.
constexpr i64 kSoonest_ms = 250;       // Two calls of one neighbour are at least so far apart.
constexpr i64 kUnusedFor_ms = 20'000;  // One that was called only to hear of an idle CPU is then dropped.
constexpr i64 kReplaceAfter_ms = 240'000;
constexpr size_t kRegularAmongMany = 4;
constexpr milliseconds kConnectTimeout{3'000};

u64 incarnation_at(const cluster::Window& window, Endpoint peer) {
  const auto at = std::ranges::find(window.all(), peer, [](const auto& each) { return each.second.entry.endpoint; });
  return at == window.all().end() ? 0 : at->second.entry.incarnation;
}

// A call informs both ends, so the one with the higher address leaves most calls to the other. It makes a few, which
// show that it can, and measure the link.
bool may_leave_call_to(const Neighbour& other, const Endpoint& own, i64 period_ms, i64 now_ms) {
  constexpr i64 kOverdue_ms = 250, kPeriodsPerOwnCall = 5;
  return other.at < own && !other.has_failed && now_ms - other.heard_ms < period_ms + kOverdue_ms &&
         now_ms - other.called_ms < kPeriodsPerOwnCall * period_ms;
}

bool is_filled_by_guests(const cluster::NodeEntry& node) {
  return node.guests > 0 && node.away == 0 && !cluster::has_free_cpu(node.load(), 1, node.cpus);
}

// Two such nodes have no work for each other, and one that gets a free CPU says so at once. In a large cluster the
// calls also carry the news of others.
i64 period_between(const cluster::NodeEntry& own, const Endpoint& other, const cluster::Window& window) {
  constexpr i64 kSeldom_ms = 2'950;
  const auto is_filled = [&](const auto& each) {
    return each.second.entry.endpoint == other && is_filled_by_guests(each.second.entry);
  };
  const bool is_small = window.all().size() <= cluster::kWholeVector;
  return is_small && is_filled_by_guests(own) && std::ranges::any_of(window.all(), is_filled) ? kSeldom_ms
                                                                                              : kCallEvery_ms;
}

}  // namespace

void Neighbours::set_configured(std::set<Endpoint> configured) {
  configured_ = std::move(configured);
  set_lost({});
  is_silent_ = false;
  stepped_ms_ = 0;
  keep_only(candidates());
  hurry();
}

void Neighbours::set_lost(std::set<Endpoint> lost) {
  expected_ = std::move(lost);
  expected_.insert(configured_.begin(), configured_.end());
}

void Neighbours::hurry() {
  for (const auto& [at, neighbour] : neighbours_) {
    neighbour->is_due = neighbour->is_due || neighbour->is_regular;
    neighbour->calm_calls = 0;
  }
  timer_.cancel();
}

void Neighbours::note_call_from(const Endpoint& peer) {
  if (const auto found = neighbours_.find(peer); found != neighbours_.end()) found->second->heard_ms = now_ms();
}

void Neighbours::note(Endpoint peer, Daemon::PeerProblem problem) {
  const std::string& text = problem.text;
  if (!text.empty() && doors_.is_vacated(peer)) return;
  if (!text.empty()) failed_incarnations_[peer] = incarnation_at(d_.window, peer);
  if (d_.problems[peer].text != text) log("peer {}{}", peer.text(), text.empty() ? " is reachable" : ": " + text);
  d_.problems[peer] = std::move(problem);
}

void Neighbours::forget_outdated_problems() {
  std::erase_if(failed_incarnations_, [&](const auto& failed) {
    const auto problem = d_.problems.find(failed.first);
    if (problem == d_.problems.end() || problem->second.text.empty()) return true;
    if (!doors_.is_vacated(failed.first) && incarnation_at(d_.window, failed.first) <= failed.second) return false;
    d_.problems.erase(problem);
    return true;
  });
}

std::set<Endpoint> Neighbours::candidates() const {
  std::set<Endpoint> all = expected_;
  for (const auto& [id, seen] : d_.window.all()) all.insert(seen.entry.endpoint);
  all.erase(d_.config.listen);
  return all;
}

void Neighbours::add(Endpoint at, bool is_regular) {
  std::shared_ptr<Neighbour>& neighbour = neighbours_[at];
  if (!neighbour) neighbour = std::make_shared<Neighbour>(Neighbour{.at = at, .is_regular = false, .is_due = true});
  neighbour->is_regular = neighbour->is_regular || is_regular;
}

Neighbours::Map::iterator Neighbours::drop(Map::iterator neighbour) {
  neighbour->second->is_dropped = true;
  return neighbours_.erase(neighbour);
}

void Neighbours::keep_only(const std::set<Endpoint>& wanted) {
  for (auto it = neighbours_.begin(); it != neighbours_.end();) it = wanted.contains(it->first) ? ++it : drop(it);
  std::erase_if(d_.problems, [&](const auto& problem) { return !wanted.contains(problem.first); });
}

void Neighbours::choose(i64 now_ms) {
  if (std::max(expected_.size(), d_.window.all().size()) > cluster::kWholeVector) return choose_among_many(now_ms);
  const std::set<Endpoint> all = candidates();
  keep_only(all);
  for (const Endpoint& at : all) add(at, true);
}

// Neighbours are replaced now and then, because otherwise all nodes would keep those that were there first.
void Neighbours::choose_among_many(i64 now_ms) {
  constexpr i64 kProbeEvery_ms = 2'000;
  size_t regular = 0;
  for (auto it = neighbours_.begin(); it != neighbours_.end();) {
    const Neighbour& each = *it->second;
    const bool is_over = each.is_regular
                             ? regular == kRegularAmongMany || chance_.below(kReplaceAfter_ms / kStep_ms) == 0
                             : !each.is_due && now_ms - each.called_ms > kUnusedFor_ms;
    const bool goes = !each.is_in_call && (each.has_failed || is_over);
    regular += !goes && each.is_regular ? 1 : 0;
    it = goes ? drop(it) : ++it;
  }
  if (regular >= kRegularAmongMany && now_ms - probed_ms_ < kProbeEvery_ms) return;
  probed_ms_ = now_ms;
  std::vector<Endpoint> reachable, troubled, alive, silent;
  for (const auto& [id, seen] : d_.window.all()) {
    const Endpoint& at = seen.entry.endpoint;
    (seen.alive(now_ms) ? alive : silent).push_back(at);
    if (seen.alive(now_ms) && !neighbours_.contains(at))
      (speaks_with_us(d_, seen.entry) ? reachable : troubled).push_back(at);
  }
  std::ranges::sort(alive);
  std::ranges::set_difference(expected_, alive, std::back_inserter(silent));
  std::erase_if(silent, [&](const Endpoint& at) { return at == d_.config.listen || neighbours_.contains(at); });
  if (silent.size() + troubled.size() < d_.problems.size()) {
    const auto is_known = [&](const Endpoint& at) {
      return std::ranges::binary_search(alive, at) || neighbours_.contains(at) || std::ranges::count(silent, at) != 0;
    };
    std::erase_if(d_.problems,
                  [&](const auto& problem) { return problem.second.text.empty() || !is_known(problem.first); });
  }
  const auto draw = [&](std::vector<Endpoint>& from, bool is_regular) {
    if (from.empty()) return;
    std::swap(from[chance_.below(static_cast<u32>(from.size()))], from.back());
    add(from.back(), is_regular);
    from.pop_back();
  };
  for (; regular < kRegularAmongMany; ++regular) draw(reachable.empty() ? silent : reachable, true);
  // These find nodes that have come back, and the other half of a cluster that was cut in two.
  // Each takes a handshake, so only a few nodes of a large cluster try at a time.
  constexpr u32 kProbers = 16;
  if (chance_.below(static_cast<u32>(std::max(alive.size(), expected_.size()) + 1)) > kProbers) return;
  draw(troubled, false);
  draw(silent, false);
}

// A loaded node decides at once when it gets the fresh entry of one with an idle CPU.
void Neighbours::offer_idle_cpu(const cluster::NodeEntry& own, i64 now_ms) {
  if (!d_.config.balance || !d_.config.policy->pull || own.load() >= own.cpus) return;
  if (now_ms - offered_ms_ < kCallEvery_ms) return;
  offered_ms_ = now_ms;
  std::vector<Endpoint> loaded;
  size_t idle = 1;
  for (const auto& [id, seen] : d_.window.all()) {
    if (seen.alive(now_ms) && seen.entry.load() > seen.entry.cpus) loaded.push_back(seen.entry.endpoint);
    if (seen.alive(now_ms) && seen.entry.load() < seen.entry.cpus) ++idle;
  }
  for (const Endpoint& at : loaded) {
    if (chance_.unit() >= cluster::relief_chance(idle, loaded.size())) continue;
    add(at, false);
    neighbours_.at(at)->is_due = true;
  }
}

void Neighbours::mark_due(i64 now_ms) {
  constexpr double kIdleLoad = 0.25;
  const cluster::NodeEntry own = own_entry(d_);
  const u32 digest = cluster::digest_of(own);
  const bool is_busy = std::exchange(own_digest_, digest) != digest || own.load() >= kIdleLoad;
  Neighbour* longest_waiting = nullptr;
  for (const auto& [at, each] : neighbours_) {
    if (is_busy || !each->is_regular) each->calm_calls = 0;
    const i64 period_ms = period_between(own, at, d_.window);
    if (!each->is_regular || each->is_in_call || now_ms - each->called_ms < period_ms) continue;
    if (may_leave_call_to(*each, d_.config.listen, period_ms, now_ms)) continue;
    if (is_busy || each->has_failed)
      each->is_due = true;
    else if (longest_waiting == nullptr || each->called_ms < longest_waiting->called_ms)
      longest_waiting = each.get();
  }
  if (longest_waiting != nullptr) longest_waiting->is_due = true;
  offer_idle_cpu(own, now_ms);
}

awaitable<void> Neighbours::run() {
  for (;;) {
    const i64 now = now_ms();
    if (now - stepped_ms_ >= kStep_ms) {
      stepped_ms_ = tick_before(now, kStep_ms);
      if (!is_silent_) choose(now);
      if (!is_silent_) mark_due(now);
    }
    i64 next_ms = stepped_ms_ + kStep_ms;
    for (const auto& [at, neighbour] : neighbours_) {
      if (!neighbour->is_due || neighbour->is_in_call || is_silent_) continue;
      if (now - neighbour->called_ms >= kSoonest_ms)
        start_call(neighbour);
      else
        next_ms = std::min(next_ms, neighbour->called_ms + kSoonest_ms);
    }
    co_await net::pause(timer_, milliseconds(next_ms - now));
  }
}

void Neighbours::start_call(const std::shared_ptr<Neighbour>& neighbour) {
  neighbour->is_due = false;
  neighbour->is_in_call = true;
  neighbour->called_ms = now_ms();
  spawn(d_, "gossiping", call(neighbour));
}

awaitable<void> Neighbours::call(std::shared_ptr<Neighbour> neighbour) {
  const std::unique_ptr<Neighbour, void (*)(Neighbour*)> ends(neighbour.get(),
                                                              [](Neighbour* each) { each->is_in_call = false; });
  neighbour->has_failed = true;
  std::string error;
  Peer& peer = neighbour->peer;
  peer = co_await d_.callers.borrow(neighbour->at, kConnectTimeout, &error);
  if (peer.used_ms == 0) neighbour->calm_calls = 0;
  if (!neighbour->is_dropped) {
    if (!peer.stream)
      note_problem(neighbour->at, std::move(error));
    else if (co_await exchange_(*neighbour))
      neighbour->has_failed = d_.problems.contains(neighbour->at) && !d_.problems.at(neighbour->at).text.empty();
    else
      peer.stream.reset();
  }
  d_.callers.give_back(neighbour->at, std::move(peer));
  if (neighbour->is_due) timer_.cancel();
}

awaitable<void> Neighbours::say_goodbye() {
  constexpr i64 kLongest_ms = 1'000;
  constexpr milliseconds kLook{10};
  const i64 end_ms = now_ms() + kLongest_ms;
  is_silent_ = true;
  for (const auto& [at, neighbour] : neighbours_) neighbour->is_due = true;
  asio::steady_timer timer(d_.io);
  while (!neighbours_.empty() && now_ms() < end_ms) {
    for (auto it = neighbours_.begin(); it != neighbours_.end();) {
      const std::shared_ptr<Neighbour> each = it->second;
      if (!each->is_in_call && each->is_due && d_.callers.is_connected(each->at)) start_call(each);
      it = each->is_in_call ? ++it : drop(it);
    }
    co_await net::pause(timer, kLook);
  }
  while (!neighbours_.empty()) drop(neighbours_.begin());
}

}  // namespace omig
