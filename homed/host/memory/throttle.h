// SPDX-License-Identifier: Apache-2.0
// Slows a process that writes its memory faster than it can be sent, so that the rounds of a pre-copy get shorter.
//
// The first write to a marked page is a page fault, so the faults tell how much a process has written in this round.
// While that is more than a third of what was sent, a thread of this class pauses it, for a few milliseconds at a time.
#pragma once

#include <sys/types.h>

#include <atomic>
#include <chrono>
#include <thread>

#include "lib/base/types.h"

namespace omig::host {

class Pausable {
 public:
  virtual ~Pausable() = default;
  // These two are called in turn, by a thread that does nothing else. If pause() returns false the process runs, and
  // the thread ends. The thread of a departure may also pause it until its freeze. Repeating pause() stops
  // threads that have run since.
  virtual bool pause() { return false; }
  virtual void unpause() {}
};

class Throttle {
 public:
  static constexpr std::chrono::milliseconds kLongestPause{240};

  Throttle(Pausable& process, pid_t pid) : process_(process), pid_(pid) {}

  // From now on the process is slowed, until this object is destroyed.
  void start();
  // The same for a process in a queue, whose CPU time others use. It may write hardly anything, but still takes
  // signals.
  void start_strictly();
  bool is_strict() const { return is_strict_; }
  bool has_started() const { return has_started_; }
  void begin_round();
  void note_sent(u64 bytes) { allowed_faults_ += bytes / kPageSize / (is_strict_ ? kStrictlyBy : kShrinkBy); }

 private:
  static constexpr u64 kShrinkBy = 3, kStrictlyBy = 16;

  u64 faults() const;
  void run(const std::stop_token& stop);

  Pausable& process_;
  const pid_t pid_;
  bool has_started_ = false, is_strict_ = false;
  std::atomic<u64> allowed_faults_ = 0;
  std::jthread thread_;
};

}  // namespace omig::host
