// SPDX-License-Identifier: Apache-2.0
#include "homed/host/memory/throttle.h"

#include <algorithm>
#include <chrono>
#include <system_error>

#include "homed/host/ptrace/proc.h"

namespace omig::host {

u64 Throttle::faults() const { return faults_in(read_file(proc_file(pid_, "stat"))).minor_faults; }

void Throttle::start() {
  has_started_ = true;
  begin_round();
  try {
    thread_ = std::jthread([this](const std::stop_token& stop) { run(stop); });
  } catch (const std::system_error&) {  // Without a thread the rounds stay long, and the pre-copy gives up.
  }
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
  constexpr std::chrono::milliseconds kLongestPause{240};
  constexpr std::chrono::microseconds kLookEvery{200};
  std::chrono::milliseconds limit = kUsualPause;
  u64 excess_before = 0;
  for (; !stop.stop_requested(); std::this_thread::sleep_for(kLookEvery)) {
    if (faults() <= allowed_faults_) continue;
    const Clock::time_point until = Clock::now() + limit;
    if (!process_.pause()) return;
    const u64 so_far = faults();
    while (so_far > allowed_faults_ && Clock::now() < until && !stop.stop_requested())
      std::this_thread::sleep_for(kLookEvery);
    const u64 excess = so_far - std::min<u64>(so_far, allowed_faults_);
    limit = std::clamp(excess > excess_before ? 2 * limit : limit / 2, kUsualPause, kLongestPause);
    excess_before = excess;
    process_.unpause();
  }
}

}  // namespace omig::host
