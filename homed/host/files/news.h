// SPDX-License-Identifier: Apache-2.0
// The moments at which a guest may have learned of a change at home: a reply, a signal, its arrival. The cache answers
// only if it has all invalidations from before the latest. Any thread may use this class.
#pragma once

#include <algorithm>
#include <atomic>
#include <chrono>
#include <mutex>
#include <set>
#include <vector>

#include "homed/host/files/delegation.h"

namespace omig::host {

// Orders the events of one host. Requests to the file server and tickets are numbered by it.
inline u64 next_tick() {
  static std::atomic<u64> ticks = 0;
  return ++ticks;
}

// Home's answer about something that no watch covers.
struct Observation {
  u64 knowledge = 0, asked_at = 0;
  std::chrono::steady_clock::time_point since, until;

  // Call this when the answer has come. A change that nobody tells of must show within a round trip.
  Observation answered(u64 own_news) const {
    constexpr std::chrono::nanoseconds kAtLeast = std::chrono::milliseconds(10), kAtMost = 10 * kAtLeast;
    const auto now = std::chrono::steady_clock::now();
    return {knowledge + own_news, asked_at, since, now + std::clamp(now - since, kAtLeast, kAtMost)};
  }
};

class News {
 public:
  enum class Coverage : u8 { complete, announced, missing };

  // A reply's `ticket` is that of the sync signal behind it, which also covers the process' first `signals`.
  void note(u64 ticket = 0, HomeTid pid = {}, u32 signals = 0) {
    add({0, ticket}, [&](const Event& e) {
      return ticket == 0 || e.at < ticket || (e.signal != 0 && e.pid == pid && e.signal <= signals);
    });
  }
  void note_signal(HomeTid pid, u32 number) {
    add({0, 0, pid, number}, [&](const Event& e) { return number == 0 || (e.signal != 0 && e.pid == pid); });
  }
  // The guest has had an answer from the cache, which had taken so many messages.
  void note_seen(u64 messages) {
    const std::lock_guard lock(mutex_);
    if (std::exchange(seen_, messages) != messages) learn();
  }
  // Its grants end whenever the guest learns anything.
  void attach(const std::shared_ptr<Delegation>& delegation) {
    const std::lock_guard lock(mutex_);
    delegation_ = delegation;
    delegation->revoke_before(knowledge_);
  }
  void inherit(News& parent) {
    const std::lock_guard lock(parent.mutex_);
    events_ = parent.events_;
    latest_ = parent.latest();
  }

  u64 latest() const { return latest_; }  // This is a tick.
  // This changes whenever the guest may have learned anything, from the cache too.
  u64 knowledge() const { return knowledge_; }
  Observation ask() const { return {knowledge(), next_tick(), std::chrono::steady_clock::now()}; }
  bool holds(const Observation& seen) const {
    return seen.knowledge == knowledge() && std::chrono::steady_clock::now() < seen.until;
  }

  // The cache has all invalidations from before `true_as_of`, and from before the replies with these tickets.
  Coverage coverage(u64 true_as_of, const std::set<u64>& tickets) {
    const std::lock_guard lock(mutex_);
    std::erase_if(events_, [&](const Event& e) { return e.at < true_as_of || tickets.contains(e.ticket); });
    if (events_.empty()) return Coverage::complete;
    return std::ranges::count(events_, 0, &Event::ticket) == 0 ? Coverage::announced : Coverage::missing;
  }

 private:
  struct Event {
    u64 at = 0, ticket = 0;
    HomeTid pid;
    u32 signal = 0;
  };

  void add(Event event, const auto& is_superseded) {
    const std::lock_guard lock(mutex_);
    std::erase_if(events_, is_superseded);
    latest_ = events_.emplace_back(event).at = next_tick();
    learn();
  }
  void learn() {
    ++knowledge_;
    if (const auto delegation = delegation_.lock()) delegation->revoke_before(knowledge_);
  }

  std::atomic<u64> knowledge_ = 0, latest_ = next_tick();
  std::mutex mutex_;  // Protects the following fields.
  u64 seen_ = 0;
  std::weak_ptr<Delegation> delegation_;
  std::vector<Event> events_{{next_tick()}};
};

}  // namespace omig::host
