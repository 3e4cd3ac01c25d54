// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/link_router.h"

namespace omig {
namespace {

bool opens(const Token& token, const wire::Hello& hello, std::span<const u8> record) {
  std::optional<Seals> seals = seals_of(token, hello, true);
  return seals && open_first_record(*seals, hello, record);
}

}  // namespace

void LinkRouter::add(Destination destination, const Token& token, std::set<i32> pids) {
  routes_.remove_if([&](const Route& route) { return route.destination == destination; });
  routes_.push_front({destination, token, std::move(pids), std::nullopt});
}

void LinkRouter::remove(Destination destination, i64 now_ms) {
  constexpr i64 kRememberedMs = 2'000;
  routes_.remove_if([&](const Route& route) { return now_ms - route.ended_ms.value_or(now_ms) > kRememberedMs; });
  for (Route& route : routes_)
    if (route.destination == destination && !route.ended_ms) route.ended_ms = now_ms;
}

void LinkRouter::remove_host(pid_t host) {
  routes_.remove_if([&](const Route& route) { return route.destination.host == host; });
}

bool LinkRouter::has_ended(i32 pid) const {
  bool ended = false;
  for (const Route& route : routes_) {
    if (!route.pids.contains(pid)) continue;
    if (!route.ended_ms) return false;
    ended = true;
  }
  return ended;
}

LinkRouter::Found LinkRouter::use(std::list<Route>::iterator route, i32 pid) {
  constexpr size_t kMostPids = 256;
  if (route->ended_ms) return {std::nullopt, true};
  if (route->pids.size() >= kMostPids) route->pids.clear();
  route->pids.insert(pid);
  routes_.splice(routes_.begin(), routes_, route);
  return {route->destination, true};
}

bool LinkRouter::may_try_all(i64 now_ms) {
  constexpr i64 kSecondMs = 1'000;
  if (now_ms - counted_since_ms_ >= kSecondMs) {
    counted_since_ms_ = now_ms;
    in_vain_ = 0;
  }
  return in_vain_ < kMostInVain;
}

LinkRouter::Found LinkRouter::find(const wire::Hello& hello, std::span<const u8> record, i64 now_ms) {
  constexpr size_t kAlwaysTried = 16;  // A child that was just forked belongs to a visit that has been active.
  const size_t most = may_try_all(now_ms) ? 2 * routes_.size() : kAlwaysTried;
  size_t tried = 0;
  for (const bool likely : {true, false}) {
    for (auto route = routes_.begin(); route != routes_.end() && tried < most; ++route) {
      if (route->pids.contains(hello.pid) != likely) continue;
      if (opens(route->token, hello, record)) return use(route, hello.pid);
      ++tried;
    }
  }
  in_vain_ += tried;
  return {std::nullopt, tried == routes_.size()};
}

}  // namespace omig
