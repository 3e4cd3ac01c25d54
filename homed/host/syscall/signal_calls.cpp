// SPDX-License-Identifier: Apache-2.0
// Calls that send signals, or that change which of them home must keep.
#include <sys/syscall.h>

#include "homed/host/process/recovery.h"
#include "homed/host/signal/signal_relay.h"
#include "homed/host/syscall/guest_page.h"
#include "homed/host/syscall/handlers.h"

namespace omig::host::handlers {
namespace {

constexpr int kHighestSignal = 64;

// The arguments of kill, tkill, tgkill, rt_sigqueueinfo and rt_tgsigqueueinfo.
struct Sending {
  explicit Sending(const Request& request) {
    const u32 nr = request.row.nr;
    if (nr == SYS_pidfd_send_signal) {
      constexpr i32 kSelfThread = -10000;  // PIDFD_SELF_THREAD
      const bool is_raise = request.int_arg(0) == kSelfThread && request.args[2] == 0 && request.int_arg(3) == 0;
      to_thread = true;
      target = is_raise ? request.thread.home_tid : HomeTid{0};  // Home sends the others.
      signal = request.int_arg(1);
      return;
    }
    const bool names_both = nr == SYS_tgkill || nr == SYS_rt_tgsigqueueinfo;
    const size_t first = names_both ? 1 : 0;
    if (names_both) process = HomeTid{request.int_arg(0)};
    to_thread = names_both || nr == SYS_tkill;
    target = HomeTid{request.int_arg(first)};
    signal = request.int_arg(first + 1);
    if (nr == SYS_rt_sigqueueinfo || nr == SYS_rt_tgsigqueueinfo) info_at = request.args.at(first + 2);
  }

  std::optional<HomeTid> process;
  HomeTid target;
  bool to_thread = false;
  int signal = 0;
  std::optional<u64> info_at;
};

// The first thread can be sent to as long as the process lives.
bool lives(const Guest& guest, HomeTid tid) {
  if (tid == guest.home_pid) return true;
  const auto thread = guest.thread(tid);
  return thread && !has_ended(guest.pid, thread->tid);
}

// Returns the error for a siginfo that the program has made, or 0. The kernel keeps only its first 48 bytes.
int why_kernel_refuses(const siginfo_t& info, bool is_to_caller) {
  constexpr size_t kKeptBytes = 48;
  const bool is_unknown = info.si_code < SI_DETHREAD && info.si_code != SI_ASYNCNL;
  if (is_unknown && std::ranges::any_of(bytes_of(info).subspan(kKeptBytes), std::identity())) return E2BIG;
  return !is_to_caller && (info.si_code >= 0 || info.si_code == SI_TKILL) ? EPERM : 0;
}

}  // namespace

// Signals to oneself stay here, so that they are there before the call returns (raise, abort, pthread_kill).
Verdict kill(Request& request) {
  Guest& guest = request.guest();
  const Sending sending(request);
  const int signal = sending.signal;
  if (sending.process.value_or(guest.home_pid) != guest.home_pid || signal < 0 || signal > kHighestSignal ||
      (sending.to_thread ? sending.target.value <= 0 : sending.target != guest.home_pid))
    return Verdict::forward();
  // No other thread's call has to be aborted for raise(3), so nothing waits.
  const bool is_raised = sending.to_thread && sending.target == request.thread.home_tid && signal != SIGCONT &&
                         guest.signals->link().signalfds() == 0;
  if (!request.may_block && !is_raised) return Verdict::needs_worker();
  // Whoever has joined a thread finds it gone, though its deputy may live for a moment.
  if (sending.process && !is_raised && !lives(guest, sending.target)) return Verdict::answer(-ESRCH);
  const auto receiver = sending.to_thread ? guest.thread(sending.target) : nullptr;
  if (signal == 0 || signal == SIGKILL || (sending.to_thread && !receiver) ||
      (!is_raised && guest.signals->is_for_signalfd(signal, receiver)))
    return Verdict::forward();
  // Its parent would see a stop that no checkpoint covers, and a recovery would stop it again.
  if ((kStopSignals & signal_bit(signal)) != 0 && recovery_of(guest) != nullptr)
    if (const auto masks = request.thread.masks();
        masks && ((masks->caught | masks->ignored) & signal_bit(signal)) == 0)
      return Verdict::go_home("it is protected, and stops itself");
  std::optional<siginfo_t> info = sending.info_at ? request.read<siginfo_t>(*sending.info_at) : siginfo_t{};
  if (!info) return Verdict::answer(-EFAULT);
  if (const int error = sending.info_at ? why_kernel_refuses(*info, sending.target == request.thread.home_tid) : 0)
    return Verdict::answer(-error);
  if (!sending.info_at) {
    info->si_code = sending.to_thread ? SI_TKILL : SI_USER;
    info->si_pid = guest.home_pid.value;
    info->si_uid = guest.context.facts.home_uid;
  }
  info->si_signo = signal;
  if (is_raised) publish_raise(request);
  const WhenFull when_full = info->si_code == SI_USER ? WhenFull::keep : WhenFull::refuse;  // kill(2) never fails so.
  const bool is_sent = receiver ? guest.signals->send(*receiver, *info, when_full, &request.thread)
                                : guest.signals->send({&*info, 1}, &request.thread, when_full);
  return Verdict::answer(is_sent || when_full == WhenFull::keep ? 0 : -EAGAIN);
}

// SIGCHLD's action decides at home whether children become zombies; the handler itself runs here.
Verdict sigaction(Request& request) {
  const auto action = request.args[1] != 0 ? request.read<wire::KernelSigaction>(request.args[1]) : std::nullopt;
  if (!action || request.int_arg(0) != SIGCHLD || request.args[3] != sizeof action->mask)
    return Verdict::run_here();  // The kernel says what is wrong with it.
  if (!request.may_block) return Verdict::needs_worker();
  const std::initializer_list<Argument> arguments{SIGCHLD, Argument::in(bytes_of(*action)), 0, sizeof action->mask};
  request.is_quiet = true;
  const std::lock_guard actions(request.guest().actions_at_home);
  // Whatever the guest does to a child must come behind this: in the outbox, or else on the same link.
  if (GuestCache& cache = request.guest().cache; request.guest().can_post()) {
    cache.outbox.post({SYS_rt_sigaction, {SIGCHLD}}, bytes_of(*action), {}, {});
  } else if (cache.is_on() && request.guest().thread_count() == 1) {
    request.home.post(SYS_rt_sigaction, arguments);
  } else {
    request.home.call(SYS_rt_sigaction, arguments);
  }
  return Verdict::run_here();
}

// A signalfd at home reads signals that are pending there, so the deputy must leave them.
Verdict after_signalfd(Request& request, i64 result) {
  const auto mask = result >= 0 ? request.read<u64>(request.args[1]) : std::nullopt;
  if (!mask) return Verdict::answer(result);
  if (!request.may_block) return Verdict::needs_worker();
  Guest& guest = request.guest();
  guest.signals->link().add_signalfd(*mask);
  guest.signals->request_scan();
  const auto masks = request.thread.masks();
  if (masks && ((masks->pending | masks->shared_pending) & guest.signals->link().signalfds()) != 0)
    guest.context.recaller.recall(request.thread.guest, "a signalfd is to read signals that are here");
  return Verdict::answer(result);
}

}  // namespace omig::host::handlers
