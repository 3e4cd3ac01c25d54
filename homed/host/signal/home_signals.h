// SPDX-License-Identifier: Apache-2.0
// A process that leaves home leaves duplicates in the signal queues of its threads there: the signals that travel in
// its image, and those of timers that expire at home before they are disarmed and away as well. The program would get
// them again after its next move.
#pragma once

#include <csignal>
#include <cstring>
#include <vector>

#include "lib/image/image.h"

namespace omig::host {

class Guest;

inline siginfo_t siginfo_of(const image::Pending& pending) {
  siginfo_t info{};
  std::memcpy(&info, pending.siginfo, sizeof info);
  return info;
}

// Queues the pending signals of a frozen guest that is about to continue at home.
void queue_at_home(Guest& guest, const image::Image& image);

class HomeSignals {
 public:
  HomeSignals() = default;
  explicit HomeSignals(const image::Image& from_home) : pending_(from_home.pending), timers_(from_home.extras.timers) {}

  bool has_pending() const { return !pending_.empty(); }
  // The orders that disarm the timers must have been posted, and the guest must not run yet.
  void discard_duplicates(Guest& guest) const;

 private:
  bool is_from_guest_timer(const siginfo_t& info) const;

  std::vector<image::Pending> pending_;
  std::vector<image::Timer> timers_;
};

}  // namespace omig::host
