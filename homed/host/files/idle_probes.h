// SPDX-License-Identifier: Apache-2.0
// A *probe* is a call that asks whether anything has happened, and does not wait. This has those of one process to
// which home has last said no (docs/internals/cache.md). The lock of its descriptor table protects it.
#pragma once

#include <map>

#include "homed/host/files/news.h"

namespace omig::host {

class IdleProbes {
 public:
  using Key = std::vector<u64>;  // This is a call's number, and what it asks about.

  // Returns home's last answer, or one that does not hold.
  Observation find(const Key& key) const {
    const auto found = probes_.find(key);
    return found != probes_.end() ? found->second.seen : Observation();
  }

  // An answer lasts for at most an eighth of the time for which it has been the same. So a program that spins until
  // another replies loses little.
  void note_idle(const Key& key, const Observation& asked, bool is_news) {
    constexpr size_t kMostProbes = 64;
    constexpr int kShares = 8;
    if (probes_.size() >= kMostProbes && !probes_.contains(key)) probes_.clear();
    // The others must be asked again, but an equal answer is then no news. They would otherwise end each other for
    // ever.
    for (auto& [other_key, other] : probes_)
      if (is_news && other.seen.knowledge == asked.knowledge) other.seen = {asked.knowledge + 1, other.seen.asked_at};
    const Clock::time_point now = Clock::now();
    Probe& probe = probes_.try_emplace(key, Probe{.idle_since = now}).first->second;
    probe.seen = asked.answered(is_news ? 1 : 0);
    probe.seen.until = std::min(probe.seen.until, now + (now - probe.idle_since) / kShares);
  }

  void note_event(const Key& key) { probes_.erase(key); }

 private:
  using Clock = std::chrono::steady_clock;
  struct Probe {
    Observation seen;
    Clock::time_point idle_since;
  };

  std::map<Key, Probe> probes_;
};

}  // namespace omig::host
