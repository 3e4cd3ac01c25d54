// SPDX-License-Identifier: Apache-2.0
#include <sys/syscall.h>

#include "homed/host/shared/replicas.h"
#include "homed/host/signal/siginfo.h"
#include "homed/host/signal/signal_relay.h"

namespace omig::host {

void JobControl::on_stop_signal(int signal, bool is_from_home) {
  const std::lock_guard lock(mutex_);
  stop_to_tell_ = signal;
  is_stop_from_home_ = is_from_home;
  may_be_stopped_ = true;
}

// Every thread reports the stop, perhaps long after a SIGCONT. The first to do so after the signal's delivery has
// home's process stop in the same way, so that its shell sees it.
void JobControl::on_group_stop(u32 signals_seen) {
  link_.connection().stand_still(true);
  std::unique_lock lock(mutex_);
  const wire::Stop order{static_cast<u64>(std::exchange(stop_to_tell_, 0)), signals_seen, is_stop_from_home_ ? 1U : 0U};
  if (order.signal == 0) return;
  stopped_at_home_ = false;  // Only now is it certain that no SIGCONT has made the program's own stop void.
  own_stop_ = OwnStop::ordered;
  lock.unlock();
  guest_.cache.flush(true);
  const bool whole = guest_.deputy.can(wire::kAbleToBeLate);
  link_.order(wire::Type::stop, whole ? bytes_of(order) : bytes_of(order.signal), [&](u64 seq) { order_seq_ = seq; });
}

// A stop that was noted between this and the sending of a SIGCONT would pass for the later of the two, and nobody would
// continue home's process.
std::unique_lock<std::mutex> JobControl::before_sending(int signal) {
  if (signal != SIGCONT && (kStopSignals & signal_bit(signal)) == 0) return {};
  std::unique_lock lock(mutex_);
  may_be_stopped_ = signal != SIGCONT;
  if (may_be_stopped_) return lock;
  ++continues_;
  has_relayed_stop_ = false;
  stop_to_tell_ = 0;
  own_stop_ = OwnStop::none;
  stopped_at_home_ = false;
  link_.connection().stand_still(false);
  return lock;
}

// Either home's process did not stop, so the guest must not; or it goes on, and a signalfd there reads the SIGCONT or
// a stop signal that may have discarded it.
void JobControl::on_answer(u64 seq, i64 result) {
  if (seq != order_seq_) return;
  const bool is_relayed = result != 0 && !link_.leaves_any_of(signal_bit(SIGCONT) | kTerminalStops);
  const std::lock_guard lock(mutex_);
  if (!is_relayed)
    continue_guest();
  else if (own_stop_ == OwnStop::ordered)
    own_stop_ = OwnStop::continued;
}

// Sending it has discarded the SIGCONT that the relay was about to take, so nothing else would wake the guest. A
// relay that sends is not stopped any more, and homed's later word of that would discard this signal.
void JobControl::on_terminal_stop_from_home() {
  const std::lock_guard lock(mutex_);
  if (own_stop_ == OwnStop::continued || (stopped_at_home_ && own_stop_ == OwnStop::none)) continue_guest();
  has_relayed_stop_ = true;
}

std::optional<u64> JobControl::follow_stop(std::optional<u64> continues) {
  const std::lock_guard lock(mutex_);
  if (continues && *continues != continues_) return continues_;
  link_.connection().stand_still(true);
  stopped_at_home_ = true;
  if (guest_.is_ending()) return std::nullopt;
  may_be_stopped_ = true;
  const siginfo_t info = internal_siginfo(SIGSTOP);
  syscall(SYS_rt_sigqueueinfo, guest_.pid, SIGSTOP, &info);
  guest_.signals->request_scan();
  return std::nullopt;
}

// The relay reports the end of the guest's own stop. Going on before that would overtake the handler of SIGCONT.
void JobControl::follow_continue() {
  const std::lock_guard lock(mutex_);
  link_.connection().stand_still(false);
  if (stopped_at_home_.exchange(false) && own_stop_ == OwnStop::none) continue_guest();
}

// The mutex is held. The signal goes to one thread, so that it can neither take the place of a SIGCONT of the program's
// nor be swallowed by one.
void JobControl::continue_guest() {
  guest_.cache.news().note();  // Whoever has continued it may have changed anything before.
  if (guest_.replicas) guest_.replicas->drop();
  stop_to_tell_ = 0;
  own_stop_ = OwnStop::none;
  may_be_stopped_ = false;
  // A late order from homed about this stop would discard the signal of the next one.
  ++continues_;
  stopped_at_home_ = false;
  const auto thread = guest_.threads();
  if (thread.empty()) return;
  const siginfo_t info = internal_siginfo(SIGCONT);
  syscall(SYS_rt_tgsigqueueinfo, guest_.pid, thread.front()->tid, SIGCONT, &info);
  thread.front()->signal_queued = true;
  guest_.signals->request_scan();
}

}  // namespace omig::host
