// SPDX-License-Identifier: Apache-2.0
// What the host counts of its guests' work. Any thread may use these.
#pragma once

#include <array>
#include <atomic>
#include <chrono>
#include <map>
#include <mutex>
#include <string_view>
#include <utility>

#include "lib/base/types.h"

namespace omig::host {

// Why a guest waits for a round trip.
enum class WaitReason : u8 { deputy, posted_calls, join, name, content, invalidations, prefetch, late_ticket };
inline constexpr std::array<std::string_view, 8> kWaitReasons{
    "execution at home", "earlier writes", "joining the cache", "a name",
    "a file's bytes",    "recent changes", "a prefetch",        "a busy file server"};
using Waits = std::array<u32, kWaitReasons.size()>;

// The code that waits does not know for which call. Whoever serves that call on this thread takes the counts.
inline thread_local Waits waits_of_this_thread{};
inline void note_wait(WaitReason reason) { ++waits_of_this_thread.at(static_cast<size_t>(reason)); }
inline void take_waits(Waits* sum) {
  for (size_t i = 0; i < sum->size(); ++i) (*sum)[i] += std::exchange(waits_of_this_thread[i], 0);
}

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
  // The deputy's replies are counted as calls when they come. `call` must be a constant.
  void count_waits(std::string_view call, const Waits& waits) {
    const std::lock_guard lock(mutex_);
    for (size_t i = 0; i < waits.size(); ++i) {
      if (waits[i] != 0) waits_[{call, kWaitReasons[i]}] += waits[i];
      if (i != 0) count_home(waits[i]);
    }
  }
  void count_system_call(std::string_view call, const Waits& waits) {
    count_waits(call, waits);
    for (size_t i = 0; i < waits.size(); ++i)
      (i < static_cast<size_t>(WaitReason::join) ? call_waits : call_misses) += waits[i];
  }
  // Returns about the CPU time that the guest would have needed at home. Its traps add to its system time.
  u64 work_ms(u64 user_ns, u64 system_ns) const {
    constexpr u64 kTrapNs = 20'000;
    return (user_ns + system_ns - std::min(system_ns, kTrapNs * (local + home))) / 1'000'000;
  }
  // The key is a call and a reason.
  using WaitCounts = std::map<std::pair<std::string_view, std::string_view>, u64>;
  WaitCounts waits() const {
    const std::lock_guard lock(mutex_);
    return waits_;
  }

  std::atomic<u64> call_waits = 0;     // Its system calls have waited so often for home to execute something.
  std::atomic<u64> only_children = 0;  // It has started so many while it had no other here.
  std::atomic<u64> call_misses = 0;    // They have waited so often for the file server.
  std::atomic<u64> fault_bytes = 0;    // This part of its bytes has travelled for page faults.
  std::atomic<u64> page_reads = 0;     // Its kernel has asked for so many pieces of paged files.

 private:
  mutable std::mutex mutex_;
  WaitCounts waits_;
};

}  // namespace omig::host
