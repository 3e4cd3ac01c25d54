// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/held_alarm.h"

#include <sys/syscall.h>

#include "homed/host/net/deputy.h"
#include "lib/base/timeval.h"

namespace omig::host {

using std::chrono::microseconds;
using std::chrono::nanoseconds;

itimerval HeldAlarm::to_itimerval(const Setting& setting) {
  return {to_timeval(nanoseconds(setting.interval).count()), to_timeval(nanoseconds(setting.left).count())};
}

// It is rounded up, so that home's timer does not expire early.
HeldAlarm::Setting HeldAlarm::present() const {
  if (setting_.left.count() == 0) return {};
  const microseconds passed = std::chrono::floor<microseconds>(Clock::now() - set_at_);
  return {std::max(setting_.left - passed, microseconds(1)), setting_.interval};
}

void HeldAlarm::set(const Setting& setting) {
  setting_ = setting;
  set_at_ = Clock::now();
  if (setting.left.count() != 0) publish_within(kLongestHold);
}

std::optional<HeldAlarm::Setting> HeldAlarm::exchange(const Setting& setting) {
  const std::lock_guard lock(mutex_);
  if (!is_here_) return std::nullopt;
  const Setting before = present();
  set(setting);
  return before;
}

void HeldAlarm::take_over(const Setting& setting) {
  const std::lock_guard lock(mutex_);
  is_here_ = true;
  set(setting);
}

void HeldAlarm::post() {
  if (setting_.left.count() == 0) return;
  outbox_.post({SYS_setitimer}, bytes_of(to_itimerval(present())), {}, {});
  setting_ = {};
  is_here_ = false;
}

void HeldAlarm::give_back() {
  const std::lock_guard lock(mutex_);
  post();
  is_here_ = false;
}

void HeldAlarm::publish() {
  const std::lock_guard lock(mutex_);
  post();
}

void HeldAlarm::publish_within(std::chrono::milliseconds delay) {
  outbox_.call_when_due(this, [this] { publish_overdue(); }, delay);
}

void HeldAlarm::publish_overdue() {
  const std::lock_guard lock(mutex_);
  const auto left = std::chrono::floor<std::chrono::milliseconds>(set_at_ + kLongestHold - Clock::now());
  if (left.count() <= 0) return post();
  if (setting_.left.count() != 0) publish_within(left);
}

}  // namespace omig::host
