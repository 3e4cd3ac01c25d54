// SPDX-License-Identifier: Apache-2.0
// Says whether a program that leaves home stands still before its freeze, and until when.
#pragma once

#include <chrono>
#include <optional>

namespace omig::host {

class Pause {
 public:
  void begin() { is_on_ = true; }
  // A pause that is only for speed ends after some time.
  void begin_at_offer(bool is_for_speed) {
    constexpr std::chrono::seconds kLongest{3};
    is_on_ = is_since_offer_ = true;
    if (is_for_speed) ends_at_ = std::chrono::steady_clock::now() + kLongest;
  }
  // Returns true if the program stands still, and then lifts the limit.
  bool keep() {
    ends_at_.reset();
    return is_on_;
  }
  void end() { *this = {}; }

  bool is_since_offer() const { return is_since_offer_; }
  bool is_overdue() const { return ends_at_ && std::chrono::steady_clock::now() > *ends_at_; }

 private:
  bool is_on_ = false, is_since_offer_ = false;
  std::optional<std::chrono::steady_clock::time_point> ends_at_;
};

}  // namespace omig::host
