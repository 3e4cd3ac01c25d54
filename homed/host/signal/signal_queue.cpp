// SPDX-License-Identifier: Apache-2.0
#include "homed/host/signal/signal_queue.h"

#include <sys/syscall.h>

#include "homed/host/signal/home_signals.h"
#include "homed/host/signal/siginfo.h"

namespace omig::host {

// Returns false only for lack of room. A signal for a thread that has ended is gone, as it is natively.
bool SignalQueue::pass_on(const Entry& entry) const {
  const siginfo_t encoded = encode_siginfo(entry.info);
  const long result = entry.tid != 0 ? syscall(SYS_rt_tgsigqueueinfo, guest_.pid, entry.tid, encoded.si_signo, &encoded)
                                     : syscall(SYS_rt_sigqueueinfo, guest_.pid, encoded.si_signo, &encoded);
  return result == 0 || errno != EAGAIN;
}

// Looks at one thread's own queue, or with 0 at that of the process.
bool SignalQueue::is_pending(pid_t tid, int signal) const {
  const std::string status =
      read_kernel_file(task_file(guest_.pid, tid != 0 ? tid : guest_.pid, "status")).value_or("");
  const auto in_kernel = leading_integer<u64>(status_field(status, tid != 0 ? "SigPnd" : "ShdPnd"), 16);
  return ((in_kernel | mask_) & signal_bit(signal)) != 0;
}

void SignalQueue::set_mask(u64 mask) {
  if (mask_.exchange(mask) != mask) link_.set_backlog(mask);
}

bool SignalQueue::add(const GuestThread* thread, const siginfo_t& info, WhenFull when_full) {
  constexpr size_t kMostWaiting = 65'536;  // This is more than a link holds until home has heard of the backlog.
  const Entry entry = thread != nullptr ? Entry{thread->tid, thread->home_tid, info} : Entry{.info = info};
  const u64 bit = signal_bit(info.si_signo);
  const std::lock_guard lock(mutex_);
  if (info.si_code == SI_TIMER && when_full == WhenFull::keep) {
    const bool is_behind_another = is_pending(entry.tid, info.si_signo);
    if (overruns_.merge(info, is_behind_another)) return true;
    if (is_behind_another && info.si_signo < kFirstRealTimeSignal && unmerged_.size() < kMostTimers) {
      unmerged_.push_back(entry);
      return true;
    }
  }
  if ((mask_ & bit) == 0 && pass_on(entry)) return true;
  if (when_full == WhenFull::refuse || waiting_.size() >= kMostWaiting) return false;
  waiting_.push_back(entry);
  has_overflowed_ = true;
  set_mask(mask_ | bit);
  return true;
}

bool SignalQueue::on_delivery(GuestThread& thread, int signal, siginfo_t* info) {
  const std::lock_guard lock(mutex_);
  const auto next = std::ranges::find_if(unmerged_, [&](const Entry& entry) {
    return entry.info.si_signo == signal && (entry.tid == 0 || entry.tid == thread.tid) &&
           !is_pending(entry.tid, signal);
  });
  const bool has_next = next != unmerged_.end() && pass_on(*next);
  if (has_next) {
    unmerged_.erase(next);
    thread.signal_queued = true;
  }
  if (info == nullptr)
    overruns_.deliver_unknown(signal);
  else if (info->si_code == SI_TIMER)
    overruns_.deliver(info, [&] { return is_pending(0, signal) || is_pending(thread.tid, signal); });
  return has_next;
}

bool SignalQueue::retry() {
  const std::lock_guard lock(mutex_);
  const size_t before = waiting_.size();
  while (!waiting_.empty() && pass_on(waiting_.front())) waiting_.pop_front();
  if (waiting_.size() == before) return false;
  u64 mask = 0;
  for (const Entry& entry : waiting_) mask |= signal_bit(entry.info.si_signo);
  set_mask(mask);
  return true;
}

size_t SignalQueue::length() const {
  const auto in_kernel = leading_integer<size_t>(status_field(read_status(guest_.pid), "SigQ"));
  const std::lock_guard lock(mutex_);
  return in_kernel + waiting_.size();
}

void SignalQueue::capture(HomeTid target, std::vector<image::Pending>* pending) const {
  const std::lock_guard lock(mutex_);
  for (const auto* const entries : {&waiting_, &unmerged_}) {
    for (const Entry& entry : *entries) {
      if (entry.home_tid != target) continue;
      if (entries == &unmerged_ && !is_pending(entry.tid, entry.info.si_signo)) continue;  // It was discarded.
      pending->push_back({.tid = target.value});
      std::memcpy(pending->back().siginfo, &entry.info, sizeof entry.info);
    }
  }
  for (image::Pending& each : *pending) {
    siginfo_t info = siginfo_of(each);
    if (each.tid != target.value || info.si_code != SI_TIMER) continue;
    overruns_.complete(&info);
    std::memcpy(each.siginfo, &info, sizeof info);
  }
}

}  // namespace omig::host
