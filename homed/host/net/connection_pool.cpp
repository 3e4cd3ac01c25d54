// SPDX-License-Identifier: Apache-2.0
#include "homed/host/net/connection_pool.h"

#include <poll.h>

#include <algorithm>

namespace omig::host {
namespace {

// A target says nothing between moves, so any input is the end of the connection.
bool is_open(const Conversation& conversation) {
  pollfd input{conversation.fd(), POLLIN, 0};
  return poll(&input, 1, 0) == 0;
}

}  // namespace

std::optional<ConnectionPool::Connection> ConnectionPool::take(const Key& key, Clock::time_point now) {
  const std::lock_guard lock(mutex_);
  for (;;) {
    const auto found = std::ranges::find(idle_, key, &Entry::key);
    if (found == idle_.end()) return std::nullopt;
    Entry entry = std::move(*found);
    idle_.erase(found);
    if (now < entry.expires_at && is_open(entry.connection.conversation)) return std::move(entry.connection);
  }
}

bool ConnectionPool::has(const Key& key) {
  const std::lock_guard lock(mutex_);
  return std::ranges::count(idle_, key, &Entry::key) != 0;
}

void ConnectionPool::put(Key key, Connection connection, Clock::time_point now) {
  const std::lock_guard lock(mutex_);
  idle_.push_front({std::move(key), std::move(connection), now + kIdleLimit});
}

std::optional<ConnectionPool::Clock::time_point> ConnectionPool::expire(Clock::time_point now) {
  const std::lock_guard lock(mutex_);
  idle_.remove_if([&](const Entry& entry) { return entry.expires_at <= now; });
  if (idle_.empty()) return std::nullopt;
  return idle_.back().expires_at;
}

}  // namespace omig::host
