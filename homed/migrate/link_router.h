// SPDX-License-Identifier: Apache-2.0
// Finds the visit to which a connection belongs. A link's hello names no host, and the engines of running programs
// cannot be changed, so the router tries the visits' tokens on the link's first record: the likely ones first.
#pragma once

#include <sys/types.h>

#include <list>
#include <optional>
#include <set>
#include <span>

#include "lib/link/sealed.h"

namespace omig {

class LinkRouter {
 public:
  struct Destination {
    pid_t host = 0;
    pid_t visit = 0;  // It is 0 for the token with which homed gives orders to the whole host.
    bool operator==(const Destination&) const = default;
  };
  struct Found {
    std::optional<Destination> destination;
    bool is_certain = false;  // Without a destination: every token was tried.
  };

  // `pids` are processes that are known to be in it.
  void add(Destination destination, const Token& token, std::set<i32> pids);
  // Its token is remembered for a while, because late orders for it would otherwise each cost a try of all others.
  void remove(Destination destination, i64 now_ms);
  void remove_host(pid_t host);
  // Returns true if the process was in a visit that has just ended, and is known to be in no other.
  bool has_ended(i32 pid) const;
  Found find(const wire::Hello& hello, std::span<const u8> record, i64 now_ms);

 private:
  struct Route {
    Destination destination;
    Token token{};
    std::set<i32> pids;
    std::optional<i64> ended_ms;
  };
  Found use(std::list<Route>::iterator route, i32 pid);
  bool may_try_all(i64 now_ms);

  std::list<Route> routes_;  // The most recently used is first.
  // Strangers must not keep homed busy, so only this many tokens are tried in vain in one second.
  static constexpr size_t kMostInVain = 10'000;
  size_t in_vain_ = 0;
  i64 counted_since_ms_ = 0;
};

}  // namespace omig
