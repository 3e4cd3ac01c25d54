// SPDX-License-Identifier: Apache-2.0
// Carries the signals of one guest from home into its kernel here (signals.md has the rules).
//
// A signal is queued into the guest's own kernel (R2), which knows masks, merging and order. If the thread that ought
// to take it sits in a forwarded call, that call is aborted at home (R3, R4). Any thread may use this class. It reads
// /proc without holding a lock.
#pragma once

#include "homed/host/net/signal_link.h"
#include "homed/host/process/deferred_results.h"
#include "homed/host/process/guest.h"
#include "homed/host/signal/signal_queue.h"

namespace omig::host {

inline constexpr u64 kTerminalStops = signal_bit(SIGTSTP) | signal_bit(SIGTTIN) | signal_bit(SIGTTOU);
inline constexpr u64 kStopSignals = kTerminalStops | signal_bit(SIGSTOP);

// Keeps a guest stopped exactly while its process at home is. Any thread may use this class.
class JobControl {
 public:
  JobControl(Guest& guest, SignalLink& link) : guest_(guest), link_(link) {}

  // A stop signal is being delivered here. Home's process must stop by `signal`, or has stopped already if that is 0.
  void on_stop_signal(int signal, bool is_from_home = false);
  // SIGTSTP, SIGTTIN or SIGTTOU is being delivered. Returns true if the relay has brought it.
  bool take_stop_from_home() { return has_relayed_stop_.exchange(false); }
  // A thread reports the group stop. `signals_seen` is the number of the last signal that has come from home.
  void on_group_stop(u32 signals_seen);
  // The caller holds the result until the guest has the signal.
  [[nodiscard]] std::unique_lock<std::mutex> before_sending(int signal);
  void on_answer(u64 seq, i64 result);
  // Home has relayed SIGTSTP, SIGTTIN or SIGTTOU, and the guest does not have it yet.
  void on_terminal_stop_from_home();
  // homed has seen that home's process is stopped, after the guest's first `continues` SIGCONTs. If there has been
  // another, the stop may be over and would discard that signal. Then this only returns their number.
  std::optional<u64> follow_stop(std::optional<u64> continues);
  // homed has seen that home's process is no longer stopped.
  void follow_continue();
  bool is_stopped_at_home() const { return stopped_at_home_; }
  // Returns false if the guest has had no stop signal here since its last SIGCONT.
  bool may_be_stopped() const { return may_be_stopped_; }

 private:
  // The guest's own stop is `continued` while the SIGCONT that has ended it at home is on its way.
  enum class OwnStop : u8 { none, ordered, continued };

  void continue_guest();

  Guest& guest_;
  SignalLink& link_;
  std::atomic<u64> order_seq_ = 0;                                      // This numbers the last order to stop.
  std::atomic<bool> may_be_stopped_ = false, stopped_at_home_ = false;  // They change with the mutex held.

  mutable std::mutex mutex_;  // Protects the following fields.
  int stop_to_tell_ = 0;
  bool is_stop_from_home_ = false;
  std::atomic<bool> has_relayed_stop_ = false;
  OwnStop own_stop_ = OwnStop::none;
  u64 continues_ = 0;
};

class SignalRelay final : public SignalPort {
 public:
  SignalRelay(Guest& guest, SealedLink link, u64 signalfds);

  SignalLink& link() override { return link_; }
  JobControl& job_control() { return job_control_; }
  // Before a move, signals are held at home while the guest still runs. A result that it saw then could overtake a
  // signal that was raised before the call ended. So results wait until the freeze is sure to stop their threads.
  DeferredResults& deferred_results() { return deferred_results_; }
  SignalQueue& queue() { return queue_; }
  // Begins to listen. From now on the end of the deputy is noticed.
  void start();

  void deliver(std::span<const siginfo_t> together) override { send(together, nullptr, WhenFull::keep); }
  void deliver(GuestThread& thread, const siginfo_t& info) override { send(thread, info, WhenFull::keep); }
  // These return false if a signal is refused. `sender` is not interrupted. `number` is home's for the last signal.
  bool send(std::span<const siginfo_t> together, const GuestThread* sender, WhenFull when_full,
            std::optional<u32> number = std::nullopt);
  bool send(GuestThread& thread, const siginfo_t& info, WhenFull when_full, const GuestThread* sender = nullptr);
  // Returns true if a signal to this thread, or else to the process, must wait at home for a signalfd.
  bool is_for_signalfd(int signal, const std::shared_ptr<GuestThread>& receiver);
  // The tracer calls this before it lets a signal be delivered.
  void await_batch() { const std::lock_guard lock(mutex_); }
  // Returns false if the thread is in no call that can still be aborted.
  bool abort_call(GuestThread& thread);

  bool has_queued(u32 number) const { return number == 0 || static_cast<i32>(seen_ - number) >= 0; }
  void await_queued(u32 number) override;
  u32 signals_seen() const { return seen_; }

  // homed has seen that these signals are pending at home for that thread alone.
  void fetch_directed(HomeTid tid, u64 pending);
  // Before a freeze: no more signals come from home, and those that are here find their handlers first. Results from
  // home are deferred from now on.
  SignalLink::Answer silence(bool goes_home);
  // After a move, or a failed one: what has waited at home meanwhile is queued here when this returns.
  void end_silence();

  // Has the tracer call scan() soon, because a signal may be waiting for a thread that cannot see it.
  void request_scan();
  // The tracer calls this at each tick.
  void scan();

 private:
  void listen();
  void take(const Heard& heard);
  void note_fatal_signals();
  void await_death(int signal, GuestThread* receiver, const GuestThread* sender, bool may_wait);
  bool abort_for_signal(GuestThread& thread);
  bool abort_calls_with_signals(const Guest::Threads& threads);
  bool let_handlers_run();
  void drain_backlog(const Guest::Threads& threads);
  void follow_signalfds(const Guest::Threads& threads);

  Guest& guest_;
  SignalLink link_;
  SignalQueue queue_{guest_, link_};
  JobControl job_control_;
  DeferredResults deferred_results_;
  std::atomic<u32> seen_ = 0;
  std::atomic<bool> wants_scan_ = false;
  std::atomic<SteadyClock::time_point> requested_at_{};
  size_t unacknowledged_ = 0;  // Only the worker that listens uses these.
  SteadyClock::time_point fatal_signals_hold_until_;
  u64 scanned_cpu_ns_ = 0;  // Only the tracer uses these.
  bool had_run_ = true;
  u32 starved_scans_ = 0;

  std::mutex mutex_;  // It is held while signals that came together are queued.
  std::condition_variable queued_;
};

}  // namespace omig::host
