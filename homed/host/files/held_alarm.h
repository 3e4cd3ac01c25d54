// SPDX-License-Identifier: Apache-2.0
// A process' ITIMER_REAL while it is disarmed at home. Programs set a time-out around each piece of work and cancel it
// soon, and no other process can see that. So home hears of a setting only if it stays, or before any other call. Any
// thread may use this class.
#pragma once

#include <sys/time.h>

#include "homed/host/files/outbox.h"

namespace omig::host {

class HeldAlarm {
 public:
  struct Setting {
    std::chrono::microseconds left{}, interval{};
  };

  explicit HeldAlarm(Outbox& outbox) : outbox_(outbox) {}

  // Home must hear of a timer well before it expires.
  static bool can_hold(const Setting& setting) { return setting.left.count() == 0 || setting.left >= 4 * kLongestHold; }
  static itimerval to_itimerval(const Setting& setting);

  // Returns the present setting and takes the new one. It does neither while home may have the timer.
  std::optional<Setting> exchange(const Setting& setting);
  // Home's timer is disarmed, and no other call on it is under way.
  void take_over(const Setting& setting);
  // Posts what is held. Home has the timer from then on.
  void give_back();
  void publish();

  std::mutex turn;  // A thread holds this throughout each of its calls on the timer.

 private:
  using Clock = std::chrono::steady_clock;
  static constexpr std::chrono::milliseconds kLongestHold = Outbox::kLater;

  Setting present() const;
  void set(const Setting& setting);
  void post();
  void publish_within(std::chrono::milliseconds delay);
  void publish_overdue();

  Outbox& outbox_;
  std::mutex mutex_;  // Protects the following fields.
  bool is_here_ = false;
  Setting setting_;
  Clock::time_point set_at_;
};

}  // namespace omig::host
