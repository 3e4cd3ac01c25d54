// SPDX-License-Identifier: Apache-2.0
// Stopping all threads of a guest for a move, and letting it go again if there is none.
#include <sys/syscall.h>

#include "homed/host/migrate/guest_source.h"
#include "homed/host/ptrace/freeze.h"
#include "homed/host/signal/local_waits.h"
#include "homed/host/signal/siginfo.h"
#include "homed/host/signal/signal_relay.h"

namespace omig::host {
namespace {

// A script is in vfork most of the time, but for only a few round trips in each. A longer one is not waited for,
// because the other threads would stand still meanwhile.
Expected<> check_vfork_is_brief(const Guest& guest) {
  constexpr milliseconds kLongest{200};
  if (guest.vforks.empty() || SteadyClock::now() - *guest.vforks.begin() < kLongest) return {};
  return failure(ErrorCode::in_vfork, "busy: vfork in progress, try again");
}

// A thread may begin a call just after it was looked at, so the orders to abort are repeated. Hundreds of threads that
// spin leave the tracer little CPU time, so the limit counts from the last stop.
Expected<> await_stops(Guest& guest) {
  const milliseconds limit = milliseconds(2'000) + milliseconds(2) * static_cast<i64>(guest.thread_count());
  constexpr milliseconds kRepeatAfter{5};
  std::set<pid_t> interrupted;
  ptrdiff_t most_frozen = 0;
  for (auto deadline = SteadyClock::now() + limit; SteadyClock::now() < deadline;) {
    const Guest::Threads threads = guest.threads();
    if (guest.is_ending() || threads.empty()) return guest_ended();
    bool all = guest.vforks.empty();
    if (Expected<> is_brief = check_vfork_is_brief(guest); !is_brief) return is_brief;
    for (const auto& thread : threads) {
      if (thread->trace.frozen) continue;
      if (thread->trace.group_stopped) return failure(ErrorCode::stopped, kStopped);
      all = false;
      if (interrupted.insert(thread->tid).second) thread->interrupt();
      if (!thread->copies_file) guest.signals->abort_call(*thread);
    }
    guest.signals->deferred_results().end();
    if (all) return {};
    guest.context.tracer.pump(kRepeatAfter);
    const auto frozen = std::ranges::count_if(threads, [](const auto& thread) { return thread->trace.frozen; });
    if (frozen > most_frozen) most_frozen = frozen, deadline = SteadyClock::now() + limit;
  }
  return failure(ErrorCode::busy, "busy: it does not stop now (a call at home cannot be interrupted), try again");
}

// The kernel restarts what a freeze alone has interrupted, except for this call.
void reissue_sigtimedwait(GuestThread& thread) {
  user_regs_struct regs{};
  if (!get_registers(thread.tid, &regs) || static_cast<long>(regs.rax) != -EINTR ||
      regs.orig_rax != SYS_rt_sigtimedwait)
    return;
  rewind_call(&regs);
  set_registers(thread.tid, regs);
  thread.will_reissue({wire::CutShort::eintr}, regs);
}

}  // namespace

Expected<> check_can_stop(const Guest& guest) {
  // Its parent would go on, and miss what it stores from then on, such as the error of its exec. But a child that
  // needs its home, or is blocked for long, must be able to leave.
  constexpr milliseconds kUsualVfork{5'000};
  if (!guest.vfork_parent.expired() && !guest.freezing && SteadyClock::now() - guest.vforked_at < kUsualVfork)
    return failure(ErrorCode::in_vfork, "busy: vfork in progress, try again");
  for (const auto& thread : guest.threads()) {
    if (thread->trace.group_stopped) return failure(ErrorCode::stopped, kStopped);
    if (thread->restart.at_home && thread->call.view().in_call)
      return failure(ErrorCode::busy,
                     "busy: it sleeps in a call that began before it left home, try again when that ends");
  }
  return check_vfork_is_brief(guest);
}

Expected<> freeze_guest(Guest& guest) {
  for (const auto& thread : guest.threads()) probe_local_wait(*thread);
  guest.freezing = true;
  return await_stops(guest);
}

void unfreeze_guest(Guest& guest) {
  guest.freezing = false;
  if (guest.is_ending()) return;  // Its numbers may be another's.
  for (const auto& thread : guest.threads()) {
    if (!thread->trace.frozen) continue;
    if (thread->trace.fatal.si_signo != 0) {  // Its death could not be taken home.
      guest.dies_here = true;
      const siginfo_t info = encode_siginfo(std::exchange(thread->trace.fatal, {}));
      syscall(SYS_rt_tgsigqueueinfo, guest.pid, thread->tid, info.si_signo, &info);
    }
    reissue_sigtimedwait(*thread);
    resume_with_rest_of_wait(*thread);
  }
  guest.signals->request_scan();
}

}  // namespace omig::host
