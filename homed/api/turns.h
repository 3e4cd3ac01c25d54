// SPDX-License-Identifier: Apache-2.0
// Who may ask homed when. It has one thread, and all users of a node may speak to root's: what one of them asks for
// must not keep the others waiting. So each request has a price, about the time that it takes, and a user who has had
// his second of that waits until he has paid it off.
#pragma once

#include <sys/types.h>

#include <algorithm>
#include <map>

#include "lib/base/types.h"

namespace omig {

class Turns {
 public:
  static constexpr i64 kAtOnce_ms = 1'000;

  // What has a price only afterwards, the time that it took, costs so many times that: a user who never stops asking
  // leaves the others three quarters of homed's time.
  static constexpr i64 kShare = 4;

  // The user asks for something. Returns for how many milliseconds he has to wait first.
  i64 take(uid_t user, i64 price_ms, i64 now_ms) {
    i64& paid_ms = paid_ms_[user];
    paid_ms = std::max(paid_ms, now_ms) + price_ms;
    return std::max<i64>(paid_ms - now_ms - kAtOnce_ms, 0);
  }
  // For how long he would have to wait by now.
  i64 owes_ms(uid_t user, i64 now_ms) const {
    const auto paid = paid_ms_.find(user);
    return paid == paid_ms_.end() ? 0 : std::max<i64>(paid->second - now_ms - kAtOnce_ms, 0);
  }
  void took(uid_t user, i64 began_ms, i64 now_ms) { take(user, kShare * (now_ms - began_ms), now_ms); }

 private:
  std::map<uid_t, i64> paid_ms_;  // by user: when all that he has asked for is paid
};

}  // namespace omig
