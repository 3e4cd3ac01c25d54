// SPDX-License-Identifier: Apache-2.0
// Authenticated connections to other nodes that are idle between two moves.
#pragma once

#include <chrono>
#include <list>
#include <mutex>
#include <optional>
#include <string>

#include "lib/link/conversation.h"

namespace omig::host {

// Several threads may use a pool at once.
class ConnectionPool {
 public:
  using Clock = std::chrono::steady_clock;
  static constexpr std::chrono::seconds kIdleLimit{55};  // An idle host ends after 60 s.

  // A connection ends in the target's host for one user of one home, and carries only that user's processes.
  struct Key {
    Endpoint target;
    std::string home;
    u32 uid = 0;
    bool operator==(const Key&) const = default;
  };
  struct Connection {
    Conversation conversation;
    u64 moves = 0;  // The moves that it has carried.
  };

  // Returns the most recently used connection that the target has not closed, so that spare ones expire.
  std::optional<Connection> take(const Key& key, Clock::time_point now = Clock::now());
  bool has(const Key& key);
  void put(Key key, Connection connection, Clock::time_point now = Clock::now());
  // Closes the connections that have been idle too long. Returns when to call it again, or nothing if none is left.
  std::optional<Clock::time_point> expire(Clock::time_point now = Clock::now());

 private:
  struct Entry {
    Key key;
    Connection connection;
    Clock::time_point expires_at;
  };

  std::mutex mutex_;       // Protects idle_.
  std::list<Entry> idle_;  // The most recently used connection comes first.
};

}  // namespace omig::host
