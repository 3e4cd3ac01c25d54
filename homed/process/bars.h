// SPDX-License-Identifier: Apache-2.0
// Whom homed does not look at for a while because looking at him did not end (onlooker.h): that process and, when there
// were several, all of its user's. Else he could cost homed a second at each scan. Each time for twice as long: a large
// program that forks, or a node that swaps, is slow for a moment only.
#pragma once

#include <sys/types.h>

#include <map>
#include <vector>

#include "lib/base/types.h"

namespace omig {

inline constexpr uid_t kNoUser = static_cast<uid_t>(-1);

// The user who answers for a process: its real one, who runs a set-user-ID program himself; or, of one in a user
// namespace of its own, who made that, for by /etc/subuid a user has 65536 others in there. kNoUser: it has ended.
uid_t answerable_user(pid_t pid);
// The same of one who asks as `uid`, which it is if he has ended.
uid_t answerable_user(pid_t pid, uid_t uid);

class Bars {
 public:
  static constexpr size_t kMost = 3;  // in a minute
  static constexpr i64 kMinute_ms = 60'000;

  // May this process, for which `user` answers, be looked at?
  bool allow(pid_t pid, uid_t user, i64 now_ms) const;
  // Looking at it did not end. Returns for how long none of the user's is looked at from now on; 0: the others are.
  i64 add(pid_t pid, uid_t user, i64 now_ms);

 private:
  struct User {
    std::vector<i64> hangs;  // of the last minute
    i64 last_ms = 0;
    i64 barred_until_ms = 0;
    i64 next_bar_ms = kMinute_ms;
  };
  struct Held {
    u64 start_ticks = 0;
    i64 until_ms = 0, next_ms = kMinute_ms;
  };
  std::map<pid_t, Held> processes_;
  std::map<uid_t, User> users_;
};

}  // namespace omig
