// SPDX-License-Identifier: Apache-2.0
// An eventfd by which threads wake their own event loop (docs/internals/cache.md). The lock of its descriptor table
// protects it.
#pragma once

#include <condition_variable>

#include "homed/host/files/news.h"

namespace omig::host {

struct OpenFile;

struct Wakeup {
  using Clock = std::chrono::steady_clock;

  std::weak_ptr<OpenFile> poller;  // This is the loop's epoll descriptor.
  // The poller has nothing ready at home, so the counter is 0 there. It would report the eventfd with `event_data`.
  Observation idle;
  u64 event_data = 0;

  bool is_expected = false;  // The loop's next wait is likely to end by this, and has not gone home.
  bool is_held = false;      // A thread has added 1, and home has not been told.
  bool is_asking = false;    // A thread is renewing `idle`.
  Clock::time_point held_at;
  std::condition_variable changed;

  Clock::duration round_trip{};
  u32 turns = 0;     // The loop has had so many here since the last failure.
  u32 failures = 0;  // So many in a row have cost more than the turns before them had saved.
  u32 reads_to_skip = 0;

  // From now on the loop waits at home, until it has read the eventfd there.
  void leave_to_home() {
    is_expected = false;
    changed.notify_all();
  }

  // A question, a wait or a held write has delayed the loop in vain. That becomes rarer while it does not pay.
  void note_failure(Clock::duration delay) {
    constexpr u32 kMostDoublings = 8;
    if (!is_expected) return;
    failures = std::exchange(turns, 0) * round_trip > delay ? 0 : std::min(failures + 1, kMostDoublings);
    reads_to_skip = (1U << failures) - 1;
    leave_to_home();
  }
};

}  // namespace omig::host
