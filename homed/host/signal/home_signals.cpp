// SPDX-License-Identifier: Apache-2.0
#include "homed/host/signal/home_signals.h"

#include <fmt/format.h>
#include <sys/syscall.h>

#include <algorithm>
#include <bit>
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

// Returns a thread that does not block the signal, or 0.
i32 taker_of(const image::Image& image, int signal) {
  const auto takes = [&](const image::Thread& thread) { return (thread.sigmask & signal_bit(signal)) == 0; };
  const auto found = std::ranges::find_if(image.threads, takes);
  return found != image.threads.end() ? found->tid : 0;
}

// Returns the blocked real-time signals of the process of which newer ones have reached home during the move.
u64 overtaken_signals(Deputy& lead, const image::Image& image) {
  u64 blocked = 0;
  for (const image::Pending& pending : image.pending) {
    const int signal = siginfo_of(pending).si_signo;
    if (pending.tid == 0 && signal >= kFirstRealTimeSignal && taker_of(image, signal) == 0)
      blocked |= signal_bit(signal);
  }
  u64 at_home = 0;
  if (blocked != 0) lead.call(SYS_rt_sigpending, {Argument::out(writable_bytes_of(&at_home)), sizeof at_home});
  return blocked & at_home;
}

// The count is bounded, because a sender may be faster than this loop.
std::vector<siginfo_t> dequeue_all(Deputy& deputy, u64 signals) {
  constexpr size_t kMost = 1024;
  std::vector<siginfo_t> taken;
  while (signals != 0 && taken.size() < kMost) {
    if (const std::optional<siginfo_t> info = dequeue(deputy, std::countr_zero(signals) + 1))
      taken.push_back(*info);
    else
      signals &= signals - 1;
  }
  return taken;
}

// A siginfo may claim to come from the kernel only if the sender names its own thread (signals.md, fact 6).
void queue_by(GuestThread& sender, bool is_for_process, std::span<const siginfo_t> signals) {
  const i32 tid = sender.home_tid.value;
  std::vector<DeputyCall> calls;
  for (const siginfo_t& info : signals) {
    if (is_for_process)
      calls.push_back({SYS_rt_sigqueueinfo, {tid, info.si_signo, Argument::in(bytes_of(info))}, wire::kCallRequeues});
    else
      calls.push_back({SYS_rt_tgsigqueueinfo,
                       {sender.guest->home_pid.value, tid, info.si_signo, Argument::in(bytes_of(info))},
                       wire::kCallRequeues});
  }
  if (const auto lost = std::ranges::count(sender.deputy.execute_all(calls), -EAGAIN); lost != 0)
    fmt::print(stderr, "omig-host: {}: {} pending signals are lost, because home has no room for them (ulimit -i)\n",
               sender.guest->home_pid.value, lost);
}

}  // namespace

// The guest's signals must stay ahead of those that have waited at home. The kernel takes a thread's signals before the
// process', so one that a thread is about to take is given to that thread. A blocked one stays the process', unless it
// would be overtaken: then the only thread gets it, or the newer ones are queued again behind it.
void queue_at_home(Guest& guest, const image::Image& image) {
  const auto lead = guest.thread(HomeTid{image.threads.front().tid});
  if (!lead) return;
  const u64 overtaken = overtaken_signals(lead->deputy, image);
  const u64 for_lead = image.threads.size() == 1 ? overtaken : 0;
  std::map<i32, std::vector<siginfo_t>> queues;  // The key is the thread, or 0 for the process.
  for (const image::Pending& pending : image.pending) {
    const siginfo_t info = siginfo_of(pending);
    const i32 tid = pending.tid != 0 ? pending.tid : taker_of(image, info.si_signo);
    queues[(for_lead & signal_bit(info.si_signo)) != 0 ? lead->home_tid.value : tid].push_back(info);
  }
  for (const siginfo_t& newer : dequeue_all(lead->deputy, overtaken & ~for_lead))
    queues[newer.si_code == SI_TKILL ? lead->home_tid.value : 0].push_back(newer);
  for (const auto& [tid, signals] : queues)
    if (const auto sender = tid == 0 ? lead : guest.thread(HomeTid{tid})) queue_by(*sender, tid == 0, signals);
}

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
