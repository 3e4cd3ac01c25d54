// SPDX-License-Identifier: Apache-2.0
#include "homed/host/stops/stops.h"

#include <fmt/format.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>

#include "homed/host/coherence/access_fault.h"
#include "homed/host/coherence/copy_checks.h"
#include "homed/host/process/recovery.h"
#include "homed/host/sandbox/listener.h"
#include "homed/host/signal/local_waits.h"
#include "homed/host/signal/siginfo.h"
#include "homed/host/signal/signal_relay.h"
#include "homed/host/stops/traps.h"

namespace omig::host {
namespace {

constexpr u64 kFaults = signal_bit(SIGSEGV) | signal_bit(SIGBUS) | signal_bit(SIGILL) | signal_bit(SIGFPE);

// One signal that is about to be delivered. The process' actions are read from /proc only if they matter.
class Delivery {
 public:
  Delivery(GuestThread& thread, int signal) : thread_(thread), restart_(thread.restart), signal_(signal) {}

  bool is_among(u64 signals) const { return (signals & signal_bit(signal_)) != 0; }
  bool is_caught() { return read_masks() && is_among(masks_.caught); }
  bool acts_by_default() { return read_masks() && !is_among(masks_.caught | masks_.ignored); }

  bool must_die_at_home() {
    const Guest& guest = *thread_.guest;
    return !guest.dies_here && !is_among(kIgnoredByDefault | kStopSignals) && guest.must_die_at_home(signal_) &&
           acts_by_default();
  }

  // Makes the interrupted call, if there is one, go on or end as it would natively.
  void settle_call(user_regs_struct regs) {
    if (std::exchange(thread_.trace.suspended, false))
      end_suspension();
    else if (restart_.cut.how != wire::CutShort::no && static_cast<long>(regs.orig_rax) < 0 &&
             regs.rip == restart_.reissue_rip)
      interrupt_reissued_call(regs);
    else if (static_cast<long>(regs.rax) == kRestartSys && static_cast<long>(regs.orig_rax) >= 0 &&
             thread_.is_notified(regs.orig_rax, regs))
      settle_forwarded_call(regs);
    // After a signal without a handler, such as a stop, the call is still open to the next one.
    if ((restart_.eintr_ok || restart_.wait_deadline_ns != 0 || restart_.at_home) && is_caught()) forget_call();
  }

 private:
  // The program's next call is a new one, even if it has the same arguments.
  void forget_call() {
    if (std::exchange(restart_.eintr_ok, false)) restart_.cut = {};
    restart_.wait_deadline_ns = 0;
    restart_.at_home = false;
  }

  bool read_masks() {
    if (has_masks_) return true;
    const std::optional<SignalMasks> masks = thread_.masks();
    if (masks) masks_ = *masks;
    return has_masks_ = masks.has_value();
  }

  // The kernel drops such a signal when its turn comes. A stop and its SIGCONT do interrupt, also without a handler.
  bool is_dropped() { return signal_ != SIGCONT && read_masks() && is_among(unwanted_signals(masks_)); }

  // The handler runs under the call's own mask. The kernel then makes ERESTARTNOHAND an EINTR and restores the old
  // mask. The signal may come before the rt_sigsuspend has begun, when rax still holds that call's number.
  void end_suspension() {
    user_regs_struct back = thread_.trace.saved_regs;
    back.rax = static_cast<u64>(kRestartNoHand);
    set_registers(thread_.tid, back);
    thread_.call.set_mask(std::nullopt);
  }

  // A write that has begun ends with its count before a handler runs, whatever the handler's flags.
  void end_cut_call(user_regs_struct regs) {
    if (restart_.cut.done_bytes != 0 && is_caught()) {
      regs.rax = restart_.cut.done_bytes;
      regs.orig_rax = ~0ULL;
    }
    set_registers(thread_.tid, regs);
    if (is_caught()) restart_.cut = {};
  }

  // Its registers are about to issue again a call that a move has cut short, so the signal finds it in that call. The
  // kernel decides what becomes of it, by the code of an interrupted one.
  void interrupt_reissued_call(user_regs_struct regs) {
    regs.orig_rax = regs.rax;
    regs.rax = static_cast<u64>(restart_.cut.how == wire::CutShort::restart ? kRestartSys : kRestartNoHand);
    regs.rip += 2;
    const syscalls::Row* const row = syscalls::find(static_cast<u32>(regs.orig_rax));
    const auto wait = timed_wait(regs.orig_rax, arguments_of(regs).data());
    const bool sleeps = row != nullptr && row->waiting.reports_time_left && wait && wait->rest_at;
    if (const u64 at = sleeps ? argument_of(regs, *wait->rest_at) : 0;
        at != 0 && restart_.wait_deadline_ns != 0 && is_caught()) {
      const timespec rest = time_left(restart_.wait_deadline_ns);
      write_memory(thread_.tid, at, &rest, sizeof rest);
    }
    end_cut_call(regs);
  }

  void settle_forwarded_call(user_regs_struct regs) {
    if (!restart_.eintr_ok && restart_.cut.how != wire::CutShort::no && !restart_.cut.local) {
      if (restart_.cut.how == wire::CutShort::eintr) regs.rax = static_cast<u64>(kRestartNoHand);
      end_cut_call(regs);
    } else if (!restart_.eintr_ok) {
      rewind_call(&regs);  // The signal has come just before the call.
      set_registers(thread_.tid, regs);
    } else if (restart_.kind != syscalls::Restart::restartable && !is_dropped()) {
      // A dropped signal comes here if another thread, perhaps one that is just ending, has blocked it.
      const bool is_over = restart_.kind == syscalls::Restart::always_eintr;
      regs.rax = static_cast<u64>(is_over ? -EINTR : kRestartNoHand);
      set_registers(thread_.tid, regs);
      if (is_over) forget_call();
    }
  }

  GuestThread& thread_;
  RestartState& restart_;
  const int signal_;
  SignalMasks masks_{};
  bool has_masks_ = false;
};

// After an interrupted ppoll the handler must run under the call's own mask (signals.md fact 7), which only the kernel
// can arrange. So the thread calls rt_sigsuspend with that mask.
void suspend_with_call_mask(GuestThread& thread) {
  user_regs_struct regs{};
  if (!get_registers(thread.tid, &regs) || static_cast<long>(regs.rax) != kRestartSys || !thread.has_signal_for_poll())
    return;
  thread.trace.saved_regs = regs;
  thread.trace.suspended = true;
  rewind_call(&regs);
  regs.rax = SYS_rt_sigsuspend;
  regs.rdi = thread.restart.mask_address;
  regs.rsi = sizeof(u64);
  set_registers(thread.tid, regs);
  thread.guest->signals->request_scan();
}

bool is_at_entry_of_call(pid_t tid) {
  __ptrace_syscall_info info{};
  return ptrace(PTRACE_GET_SYSCALL_INFO, tid, sizeof info, &info) > 0 && info.op == PTRACE_SYSCALL_INFO_ENTRY;
}

// A freeze that has begun stops the thread again before its next instruction.
void resume_with_signal(GuestThread& thread, int signal) {
  thread.renew_freeze();
  thread.resume(signal);
}

// The signal may tell the program that a file has changed.
void resume_after_news(GuestThread& thread, int signal) {
  if (!copies_need_check(*thread.guest)) return resume_with_signal(thread, signal);
  check_copies_then(thread, [&thread, signal] { resume_with_signal(thread, signal); });
}

// Returns true if it has changed the siginfo, to what the program is to see.
bool accept_signal(GuestThread& thread, int signal, siginfo_t* info) {
  const bool is_decoded = info != nullptr && decode_siginfo(info);
  if (thread.guest->signals->queue().on_delivery(thread, signal, info)) thread.guest->signals->request_scan();
  return is_decoded;
}

// A thread also stays in one place while it works off a queue of signals, or faults there again and again.
void recall_if_starved(GuestThread& thread, const siginfo_t& info, const user_regs_struct& regs) {
  Guest& guest = *thread.guest;
  if (info.si_signo >= kFirstRealTimeSignal ? info.si_code != SI_TIMER
                                            : ((kFaults | signal_bit(SIGTRAP)) & signal_bit(info.si_signo)) != 0)
    return;
  if (thread.trace.storm.starves(regs, SteadyClock::now(), [&] { return thread_cpu(guest.pid, thread.tid).user_ns; }))
    guest.context.recaller.recall(thread.guest, "its signals come faster than it can handle them away");
}

}  // namespace

void on_event_stop(GuestThread& thread, int signal) {
  Guest& guest = *thread.guest;
  TraceState& trace = thread.trace;
  trace.may_have_interrupt = false;
  restore_wait_argument(thread);
  repeat_cut_generation(thread.tid, false);
  if ((kStopSignals & signal_bit(signal)) != 0) {
    trace.group_stopped = true;
    forget_stopped_wait(thread);
    ptrace(PTRACE_LISTEN, thread.tid, 0, 0);  // It stays stopped until SIGCONT.
    return guest.signals->job_control().on_group_stop(guest.signals->signals_seen());
  }
  if (std::exchange(trace.group_stopped, false)) {
    guest.signals->link().connection().stand_still(false);
    // Whoever has continued it may have changed a file. After the check it stops here again.
    if (!trace.birth && !guest.freezing && copies_need_check(guest))
      return check_copies_then(thread, [&thread] {
        thread.interrupt();
        thread.resume();
      });
  }
  if (trace.birth) return thread.resume();  // It is about to clone once more, and the stop after that is the freeze.
  if (trace.suspended && (guest.freezing || !thread.has_signal_for_poll())) {
    trace.suspended = false;
    thread.restart.eintr_ok = true;               // A signal that comes first was there before the freeze.
    set_registers(thread.tid, trace.saved_regs);  // Its ppoll is issued again.
  }
  if (guest.freezing) {
    if (has_pending_access_fault(thread)) return thread.resume();  // It stops for that at once, and stays there.
    trace.frozen = true;
    return;
  }
  trace.paused = guest.is_paused;
  if (trace.paused) return;
  if (!trace.suspended && thread.call.view().mask) suspend_with_call_mask(thread);
  resume_with_rest_of_wait(thread);
}

void on_syscall_stop(GuestThread& thread) {
  if (thread.trace.rest_pointer && is_at_entry_of_call(thread.tid)) {
    thread.renew_freeze();
    thread.resume_to_syscall_stop();
    return;
  }
  restore_wait_argument(thread);
  thread.call.set_awaited(0);
  user_regs_struct regs{};
  siginfo_t info{};
  const u64 at = std::exchange(thread.trace.siginfo_at, 0);
  if (get_registers(thread.tid, &regs) && regs.orig_rax == SYS_rt_sigtimedwait && static_cast<long>(regs.rax) > 0) {
    const bool is_read = at != 0 && read_memory(thread.tid, at, &info, sizeof info);
    if (accept_signal(thread, static_cast<int>(regs.rax), is_read ? &info : nullptr))
      write_memory(thread.tid, at, &info, sizeof info);
  }
  if (thread.guest->freezing)
    thread.trace.frozen = true;  // This stop has used up the freeze's interrupt.
  else
    resume_after_news(thread, 0);
}

void on_sigtimedwait(GuestThread& thread, const user_regs_struct& regs) {
  // An interrupt that found the thread in this stop would end the call with EINTR, so it is taken before the call.
  if (std::exchange(thread.trace.may_have_interrupt, false)) {
    user_regs_struct before = regs;
    rewind_call(&before);
    set_registers(thread.tid, before);
    thread.interrupt();
    return thread.resume();
  }
  thread.trace.siginfo_at = regs.rsi;
  u64 awaited = 0;
  read_memory(thread.tid, regs.rdi, &awaited, sizeof awaited);
  // No wait takes SIGKILL. It keeps a wait for no signal from passing for no wait, which a pause would end.
  thread.call.set_awaited(awaited | signal_bit(SIGKILL));
  thread.renew_freeze();
  thread.resume_to_syscall_stop();
}

// Natively the other threads end at once. So they must not run on for the round trip that precedes a freeze.
static void die_at_home(GuestThread& thread, int signal, const siginfo_t& info) {
  thread.trace.fatal = info;
  thread.trace.frozen = true;
  const auto stop_others = [guest = thread.guest] {
    guest->context.tracer.run([&] {
      if (!guest->freezing || guest->is_ending()) return;
      for (const auto& other : guest->threads())
        if (!other->trace.frozen && !other->trace.group_stopped) other->interrupt();
    });
  };
  thread.guest->context.recaller.recall_for_call(thread.guest, fmt::format("signal {} ends it", signal), stop_others);
}

void on_signal_stop(GuestThread& thread, int signal) {
  Guest& guest = *thread.guest;
  guest.signals->await_batch();
  siginfo_t info{};
  const bool known = ptrace(PTRACE_GETSIGINFO, thread.tid, 0, &info) == 0;
  if (known && take_access_fault(thread, info)) return;
  if (Recovery* const recovery = recovery_of(guest)) recovery->drop_cover(thread.home_tid);
  const bool internal = known && is_internal(info);
  if (known && on_trapped_instruction(thread, info)) return;
  // The file may be longer by now than this node's copy of it. If home keeps refusing the guest, it gets the signal.
  if (constexpr u32 kMostReturns = 8;
      known && signal == SIGBUS && info.si_code == BUS_ADRERR && thread.trace.returns_for_sigbus++ < kMostReturns)
    return execute_at_home(thread, "it touches a mapped file behind what this node has of it");
  leave_vdso_proxy(thread);
  if (known && accept_signal(thread, signal, &info)) ptrace(PTRACE_SETSIGINFO, thread.tid, 0, &info);
  restore_wait_argument(thread);
  Delivery delivery(thread, signal);
  user_regs_struct regs{};
  if (get_registers(thread.tid, &regs)) {
    if (known) recall_if_starved(thread, info, regs);
    delivery.settle_call(regs);
  }
  // Faults that the program handles are not logged: some have them all the time (JVM, Julia) and would fill the disk.
  if (delivery.is_among(kFaults) && info.si_code > 0 && delivery.acts_by_default())
    fmt::print(stderr, "omig-host: {} thread {}: signal {} code {} at {} rip {:x} rsp {:x}\n", guest.home_pid.value,
               thread.home_tid.value, signal, info.si_code, info.si_addr, regs.rip, regs.rsp);
  if (signal == SIGCONT && internal) return resume_with_signal(thread, 0);
  if (delivery.must_die_at_home()) return die_at_home(thread, signal, info);
  const bool is_from_home = delivery.is_among(kTerminalStops) && guest.signals->job_control().take_stop_from_home();
  // A guest's process group is always orphaned here, and a terminal's signals do not stop such a group. Whether they
  // stop the process is for home's kernel to say; here they become a SIGSTOP.
  if (signal == SIGSTOP || (delivery.is_among(kTerminalStops) && delivery.acts_by_default())) {
    guest.signals->job_control().on_stop_signal(internal ? 0 : signal, is_from_home);
    signal = SIGSTOP;
  }
  if (guest.shared_copies.has_data() && delivery.is_caught()) return resume_after_news(thread, signal);
  resume_with_signal(thread, signal);
}

}  // namespace omig::host
