// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/throttle.h"

#include <algorithm>
#include <chrono>
#include <system_error>
#include <utility>

#include "homed/host/ptrace/proc.h"

namespace omig::host {

u64 Throttle::faults() const { return read_raw_stat(pid_).value_or(ProcStat()).minor_faults; }

void Throttle::start() {
  has_started_ = true;
  begin_round();
  try {
    thread_ = std::jthread([this](const std::stop_token& stop) { run(stop); });
  } catch (const std::system_error&) {  // NOLINT(bugprone-empty-catch)
    // Without a thread the rounds stay long, and the pre-copy gives up.
  }
}

void Throttle::start_strictly() {
  is_strict_ = true;
  start();
}

void Throttle::begin_round() {
  constexpr u64 kAlwaysAllowed = 16;
  if (has_started_) allowed_faults_ = faults() + kAlwaysAllowed;
}

// A process runs for at least as long as it takes to pause it again, which on a busy node is a time slice. So the
// pauses get longer while it gets further ahead, and shorter again while it does not.
void Throttle::run(const std::stop_token& stop) {
  using Clock = std::chrono::steady_clock;
  constexpr std::chrono::milliseconds kUsualPause{15};
  // A page takes at least a microsecond to fault on or to send, and each look takes CPU time from the sender.
  const auto sleep_for_pages = [](u64 pages) {
    std::this_thread::sleep_for(std::chrono::microseconds(std::clamp<u64>(pages, 200, 2'000)));
  };
  KernelFileCache files;
  const std::chrono::milliseconds shortest = is_strict_ ? kLongestPause : kUsualPause;
  std::chrono::milliseconds limit = shortest;
  u64 excess_before = 0;
  for (u64 spare = 0; !stop.stop_requested(); sleep_for_pages(spare)) {
    const u64 allowed = allowed_faults_;
    spare = allowed - std::min(allowed, faults());
    if (spare > 0) continue;
    const Clock::time_point until = Clock::now() + limit;
    if (!process_.pause()) return;
    const u64 so_far = faults();
    const u64 wanted = so_far + (is_strict_ ? 256 : 1);  // Each pause costs as much as sending a hundred pages.
    u64 seen = so_far;
    for (u64 now = 0; wanted > (now = allowed_faults_) && Clock::now() < until && !stop.stop_requested();) {
      sleep_for_pages(kShrinkBy * (wanted - now));
      // A guest's thread that was waiting when the pause began has not been stopped.
      if (const u64 latest = faults(); std::exchange(seen, latest) != latest) process_.pause();
    }
    const u64 excess = so_far - std::min<u64>(so_far, allowed_faults_);
    limit = std::clamp(excess > excess_before ? 2 * limit : limit / 2, shortest, kLongestPause);
    excess_before = excess;
    process_.unpause();
  }
}

}  // namespace omig::host
