// SPDX-License-Identifier: Apache-2.0
// Says when homed next looks at its processes and guests. It looks four times a second while anything happens, and less
// often while everything sleeps.
#pragma once

#include <algorithm>

#include "homed/cluster/stream.h"
#include "homed/node/tick.h"

namespace omig {

class ScanTimer {
 public:
  explicit ScanTimer(asio::io_context& io) : timer_(io) {}

  bool is_quiet() const {
    constexpr i64 kQuietAfter_ms = 2'000;
    return now_ms() - active_ms_ > kQuietAfter_ms;
  }

  // A process has run, started or moved.
  void note_activity() {
    const bool was_quiet = is_quiet();
    active_ms_ = now_ms();
    if (was_quiet) timer_.cancel();
  }

  // `last_scan` is how long that took. `remote` counts the processes that are away and the guests. Their stops and
  // priorities are found only by a scan, so a few of them are worth the usual pace.
  awaitable<void> wait(milliseconds last_scan, size_t remote, bool has_processes) {
    constexpr milliseconds kUsual{250}, kQuiet{1'000}, kLongest{2'000}, kPerRemote{2};
    const auto began = std::chrono::steady_clock::now();
    const milliseconds usual = std::clamp(2 * last_scan, kUsual, kLongest);
    const milliseconds to_tick(tick_after(now_ms(), (has_processes ? kQuiet : kLongest).count()) - now_ms());
    const milliseconds quiet = remote == 0 ? to_tick : std::min(kPerRemote * static_cast<i64>(remote), kQuiet);
    do {
      timer_.expires_at(began + (is_quiet() ? std::max(usual, quiet) : usual));
    } while (std::get<0>(co_await timer_.async_wait(kCompletion)));
  }

 private:
  asio::steady_timer timer_;
  i64 active_ms_ = now_ms();
};

}  // namespace omig
