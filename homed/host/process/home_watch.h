// SPDX-License-Identifier: Apache-2.0
// Tells home of what a guest changes without a trapped call: its title, which `ps` reads from the memory at home, and
// the files that it unmaps. It looks five times a second while the guest computes, and ever less often while it sleeps.
#pragma once

#include <atomic>
#include <chrono>
#include <string>

#include "lib/base/types.h"

namespace omig::host {

class Guest;

class HomeWatch {
 public:
  explicit HomeWatch(Guest& guest) : guest_(guest) {}

  // The tracer calls this before a guest from home runs. Home has its title, and holds only files that it maps.
  void note_arrival();
  // Any thread may call this. The guest has made a call, so it sleeps no longer.
  void note_call();
  // The tracer calls this. It asks for the next tick.
  void on_tick();

 private:
  using Clock = std::chrono::steady_clock;
  static constexpr std::chrono::milliseconds kInterval{200};

  std::string read_title() const;
  void send_title();

  Guest& guest_;
  std::atomic<bool> is_idle_ = false;
  // Only the tracer uses these.
  Clock::duration interval_ = kInterval;
  Clock::time_point due_ = Clock::now() + kInterval;
  u64 cpu_ns_ = 0;
  size_t title_hash_ = 0;
  std::string held_title_;  // It is sent once home has done this batch.
  u64 title_batch_ = 0;
};

}  // namespace omig::host
