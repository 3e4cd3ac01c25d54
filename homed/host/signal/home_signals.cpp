// SPDX-License-Identifier: Apache-2.0
#include "homed/host/signal/home_signals.h"

#include <sys/syscall.h>

#include <algorithm>
#include <map>

#include "homed/host/process/guest.h"
#include "homed/host/signal/signal_relay.h"

namespace omig::host {
namespace {

// This counts the duplicates of one signal that one thread can have.
struct Duplicates {
  size_t from_timers = 0;  // Such a one may be missing: the timer has not expired, or the kernel drops it itself.
  size_t others = 0;
};

std::optional<siginfo_t> dequeue(Deputy& deputy, int signal) {
  const u64 mask = signal_bit(signal);
  const timespec no_wait{};
  siginfo_t info{};
  const long result =
      deputy.call(SYS_rt_sigtimedwait, {Argument::in(bytes_of(mask)), Argument::out(writable_bytes_of(&info)),
                                        Argument::in(bytes_of(no_wait)), sizeof mask});
  return result == signal ? std::optional(info) : std::nullopt;
}

// The kernel does not say from which queue it has taken a signal.
void deliver(Guest& guest, GuestThread& thread, const siginfo_t& info) {
  if (info.si_code == SI_TKILL)
    guest.signals->deliver(thread, info);
  else
    guest.signals->deliver({&info, 1});
}

}  // namespace

bool HomeSignals::is_from_guest_timer(const siginfo_t& info) const {
  return info.si_code == SI_TIMER && std::ranges::count(timers_, info.si_timerid, &image::Timer::id) != 0;
}

void HomeSignals::discard_duplicates(Guest& guest) const {
  std::map<std::pair<i32, int>, Duplicates> queues;  // The key is the thread and the signal.
  for (const image::Pending& pending : pending_) {
    const siginfo_t info = siginfo_of(pending);
    Duplicates& duplicates = queues[{pending.tid, info.si_signo}];
    ++(is_from_guest_timer(info) ? duplicates.from_timers : duplicates.others);
  }
  bool has_armed_timers = false;
  for (const image::Timer& timer : timers_) {
    if (timer.left_ns == 0 || timer.target_tid == 0 || timer.signal == 0) continue;
    ++queues[{timer.target_tid, timer.signal}].from_timers;
    has_armed_timers = true;
  }
  if (has_armed_timers)
    for (const auto& thread : guest.threads()) thread->deputy.await_posted();
  for (auto& [key, duplicates] : queues) {
    const auto thread = guest.thread(HomeTid{key.first});
    for (size_t left = duplicates.from_timers + duplicates.others; thread && left != 0; --left) {
      const std::optional<siginfo_t> info = dequeue(thread->deputy, key.second);
      if (!info) break;
      if (is_from_guest_timer(*info)) continue;
      if (duplicates.others != 0)
        --duplicates.others;
      else
        deliver(guest, *thread, *info);  // It has come since the process was frozen.
    }
  }
}

}  // namespace omig::host
