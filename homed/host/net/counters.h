// SPDX-License-Identifier: Apache-2.0
// What the host counts of its guests' work. Any thread may use these.
#pragma once

#include <atomic>
#include <chrono>

#include "lib/base/types.h"

namespace omig::host {

struct CallCounters {
  std::atomic<u64> local = 0;         // Trapped calls that were answered without a word to home.
  std::atomic<u64> home = 0;          // Calls and questions that home has answered for the guest.
  std::atomic<u64> home_wait_ns = 0;  // The time that threads have spent in calls that needed home.
};

// These count since the host has started.
struct HostCounters {
  CallCounters calls;
  std::atomic<u64> cache_hits = 0;    // Files that this node had, so that they need not travel.
  std::atomic<u64> cache_misses = 0;  // Files that travelled.
};

inline HostCounters host_counters;

// What one guest counts goes into its host's counters as well.
struct GuestCounters : CallCounters {
  void count_local() { ++local, ++host_counters.calls.local; }
  void count_home(u64 count = 1) { home += count, host_counters.calls.home += count; }
  void count_wait(std::chrono::nanoseconds time) {
    home_wait_ns += time.count();
    host_counters.calls.home_wait_ns += time.count();
  }
};

}  // namespace omig::host
