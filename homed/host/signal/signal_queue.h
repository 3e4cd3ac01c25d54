// SPDX-License-Identifier: Apache-2.0
// Queues signals in a guest's kernel. Real-time signals for which that has no room (RLIMIT_SIGPENDING) wait here in
// order, because their senders have been told that they were sent. Any thread may use this class.
#pragma once

#include <deque>

#include "homed/host/process/guest.h"
#include "homed/host/signal/timer_overruns.h"

namespace omig::host {

// Only the guest itself can still be told that there is no room for a signal that it sends.
enum class WhenFull : u8 { keep, refuse };

class SignalQueue {
 public:
  SignalQueue(const Guest& guest, SignalLink& link) : guest_(guest), link_(link) {}

  // Without a thread the signal is for the process. Returns false if it is refused.
  bool add(const GuestThread* thread, const siginfo_t& info, WhenFull when_full = WhenFull::keep);
  // Passes on what has room by now. Returns true if that was any.
  bool retry();
  // Returns the mask of the signals that wait. Home keeps further ones of these, so its limit holds their senders back.
  u64 backlog() const { return mask_; }
  // Returns true if there has been a backlog in this visit, behind which home's queue may have filled up.
  bool has_overflowed() const { return has_overflowed_; }
  // Counts those that wait here, and those that the kernel has for the guest's whole visit.
  size_t length() const;
  // Appends those that wait for this thread, or with 0 for the process, and gives those of timers their overruns.
  void capture(HomeTid target, std::vector<image::Pending>* pending) const;
  // The thread takes a signal. `info` is null if it has not asked for that. Returns true if another one is queued now.
  bool on_delivery(GuestThread& thread, int signal, siginfo_t* info);
  auto with_overruns(const auto& use) {
    const std::lock_guard lock(mutex_);
    return use(overruns_);
  }

 private:
  struct Entry {
    pid_t tid = 0;
    HomeTid home_tid;
    siginfo_t info{};
  };

  bool is_pending(pid_t tid, int signal) const;
  bool pass_on(const Entry& entry) const;
  void set_mask(u64 mask);

  const Guest& guest_;
  SignalLink& link_;
  std::atomic<u64> mask_ = 0;
  std::atomic<bool> has_overflowed_ = false;
  mutable std::mutex mutex_;  // Protects the next fields, and is taken before the link's.
  std::deque<Entry> waiting_;
  // The kernel would merge these signals of timers with a pending one of their number, which it does not do natively.
  std::deque<Entry> unmerged_;
  TimerOverruns overruns_;
};

}  // namespace omig::host
