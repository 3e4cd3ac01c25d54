// SPDX-License-Identifier: Apache-2.0
// The POSIX timers that the host runs for a guest: those on its CPU clocks, which stand still at home, and those that
// signal one thread, whose signals the relay at home cannot see. Each exists at home too, disarmed, and has its id
// from there. Any thread may use this class.
#pragma once

#include <atomic>
#include <csignal>
#include <ctime>
#include <map>
#include <mutex>
#include <optional>

#include "homed/host/net/deputy.h"
#include "lib/image/image.h"

namespace omig::host {

class Guest;

inline constexpr size_t kMostTimers = 8192;
inline constexpr i64 kLongestTimerNs = i64{1} << 61;  // Sums of three such times do not overflow.

// Returns nanoseconds, at most kLongestTimerNs. The time must not be negative.
i64 timer_ns(const timespec& time);
// Replaces a clock that names a process or thread by the fields of a Timer. `caller` is the thread that has made the
// timer, or 0. Returns false for a clock that the host cannot read.
bool resolve_clock(image::Timer* timer, i32 pid, i32 caller);

class GuestTimers {
 public:
  explicit GuestTimers(Guest& guest) : guest_(guest) {}

  void adopt(const image::Image& image);
  std::vector<image::Timer> capture();
  // These stop and start the timers of an image at home.
  static void disarm_at_home(Deputy& home, const image::Extras& extras);
  static void arm_at_home(Deputy& home, const image::Extras& extras);

  // The guest's own kernel runs ITIMER_VIRTUAL and ITIMER_PROF. This is false if it has never had one.
  bool may_profile() const { return may_profile_; }
  void note_profiling() { may_profile_ = true; }

  size_t count() const;
  bool has(i32 id) const;
  void add(const image::Timer& timer);
  void remove(i32 id);
  // These return nothing for an id that is not here. set() returns the earlier setting.
  std::optional<itimerspec> get(i32 id);
  std::optional<itimerspec> set(i32 id, const itimerspec& setting, bool is_absolute);
  std::optional<i32> overrun(i32 id) const;

  // The tracer calls this. It sends the signals that are due, and asks for the next tick.
  void on_tick();

 private:
  struct Running {
    image::Timer timer;
    std::optional<i64> due_ns;  // This is on the clock that now() reads.
    i64 seen_ns = 0;            // The clock said this at the last tick.
    i64 idle_wait_ns = 0;
  };

  std::optional<i64> now(const image::Timer& timer) const;
  i64 program_time(const image::Timer& timer) const;
  itimerspec setting_of(const Running& running) const;
  void send(const image::Timer& timer);
  std::optional<i64> advance(Running& running);

  Guest& guest_;
  std::atomic<bool> may_profile_ = false;
  mutable std::mutex mutex_;  // Protects timers_.
  std::map<i32, Running> timers_;
};

}  // namespace omig::host
