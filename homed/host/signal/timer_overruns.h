// SPDX-License-Identifier: Apache-2.0
// A POSIX timer has at most one signal pending, and counts further expirations as overruns. To a guest's kernel its
// signals are ordinary ones, so the host does that counting.
#pragma once

#include <climits>
#include <csignal>
#include <map>
#include <optional>

#include "homed/host/process/guest_timers.h"

namespace omig::host {

class TimerOverruns {
 public:
  // Returns true if the signal has become an overrun. Otherwise the caller queues it. `is_pending` says whether any
  // signal of its number is: the guest may have discarded the timer's, or be just taking it.
  bool merge(const siginfo_t& info, bool is_pending) {
    if (timers_.size() >= kMostTimers && !timers_.contains(info.si_timerid)) return false;
    Timer& timer = timers_[info.si_timerid];
    timer.signal = info.si_signo;
    const bool merges = timer.queued != 0 && is_pending;
    if (merges)
      timer.missed = sum(sum(timer.missed, 1), info.si_overrun);
    else
      timer.queued = std::min(timer.queued, 1) + 1;
    return merges;
  }

  // Adds the overruns so far to a timer's pending signal.
  void complete(siginfo_t* info) const {
    if (const auto found = timers_.find(info->si_timerid); found != timers_.end())
      info->si_overrun = sum(found->second.missed, info->si_overrun);
  }

  // The guest takes this signal of a timer.
  void deliver(siginfo_t* info, const auto& is_another_pending) {
    const auto found = timers_.find(info->si_timerid);
    if (found == timers_.end()) return;
    complete(info);
    const bool has_more = found->second.queued > 1 && is_another_pending();
    found->second = {.signal = info->si_signo, .queued = has_more ? 1 : 0, .delivered = info->si_overrun};
  }

  // The guest has taken a signal that may have been any timer's. It is better to send one too many than to lose one.
  void deliver_unknown(int signal) {
    for (auto& [id, timer] : timers_)
      if (timer.signal == signal) timer = {.signal = signal, .delivered = timer.missed};
  }

  // Returns the answer to timer_getoverrun, if a signal has been taken on this node since the timer was set.
  std::optional<i32> last_delivered(i32 id) const {
    const auto found = timers_.find(id);
    return found != timers_.end() ? found->second.delivered : std::nullopt;
  }

  void note_setting(i32 id) {
    if (const auto found = timers_.find(id); found != timers_.end()) found->second.delivered.reset();
  }
  void remove(i32 id) { timers_.erase(id); }

 private:
  struct Timer {
    int signal = 0;
    int queued = 0;  // It is 2 if the one before may still be on its way to the tracer.
    i32 missed = 0;
    std::optional<i32> delivered;
  };

  static i32 sum(i64 a, i64 b) { return static_cast<i32>(std::clamp<i64>(a + b, 0, INT_MAX)); }

  std::map<i32, Timer> timers_;
};

}  // namespace omig::host
