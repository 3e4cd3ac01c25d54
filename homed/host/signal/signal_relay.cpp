// SPDX-License-Identifier: Apache-2.0
#include "homed/host/signal/signal_relay.h"

#include <fmt/format.h>
#include <poll.h>

#include <bit>

#include "homed/host/shared/replicas.h"
#include "lib/base/patience.h"

namespace omig::host {
namespace {

constexpr milliseconds kScanSoon{2}, kScanLater{200}, kSoonFor{100};
constexpr int kHighestSignal = 64;

// Returns what the thread blocks where it is now, or everything if nothing is known of it.
u64 blocked_in(const CallState::View& call, const std::optional<SignalMasks>& masks) {
  if (call.in_call && call.mask) return *call.mask;
  return masks ? masks->blocked : ~0ULL;
}

// While a thread begins or ends, C libraries and Go block everything, including signal 32, which no program can block
// through them. Nobody waits then for a signal that would be ignored.
bool blocks_for_a_moment(const SignalMasks& masks) { return (masks.blocked & signal_bit(32)) != 0; }

// A call's own mask may be that of an earlier one, so both must let the signal through.
bool dies_of(int signal, const GuestThread& thread, const std::optional<SignalMasks>& masks) {
  if (!masks) return false;
  const CallState::View call = thread.call.view();
  const u64 spared = blocked_in(call, masks) | masks->blocked | call.awaited | masks->caught | masks->ignored;
  return (spared & signal_bit(signal)) == 0;
}

bool is_terminal_stop(const siginfo_t& info) {
  return info.si_signo == SIGTSTP || info.si_signo == SIGTTIN || info.si_signo == SIGTTOU;
}

// The kernel gives a process' signal to its first thread if that accepts it, and programs rely on that.
Guest::Threads with_first_in_front(Guest::Threads threads) {
  const auto first = std::ranges::find_if(threads, [](const auto& each) { return each->tid == each->guest->pid; });
  if (first != threads.end()) std::iter_swap(threads.begin(), first);
  return threads;
}

// The threads of a guest at one moment. The masks of each are read from /proc only when they are needed, and once.
class ThreadMasks {
 public:
  explicit ThreadMasks(Guest::Threads threads)
      : threads_(with_first_in_front(std::move(threads))), masks_(threads_.size()) {}

  // R10: a tracee's kernel queues an ignored signal all the same, and that must not stop or wake anybody.
  bool would_drop(int signal) {
    bool open_somewhere = false;
    for (size_t i = 0; i < threads_.size(); ++i) {
      const CallState::View call = threads_[i]->call.view();
      if (open_somewhere && (call.awaited & signal_bit(signal)) == 0) continue;  // Its masks could change nothing.
      const std::optional<SignalMasks>& masks = of(i);
      if (!masks) continue;
      if ((unwanted_signals(*masks) & signal_bit(signal)) == 0) return false;
      if (blocks_for_a_moment(*masks)) continue;
      if ((call.awaited & signal_bit(signal)) != 0) return false;
      open_somewhere |= ((blocked_in(call, masks) | masks->blocked) & signal_bit(signal)) == 0;
    }
    return open_somewhere;
  }

  // Returns the thread whose call must end for this signal, if there is one.
  std::shared_ptr<GuestThread> taker_in_call(int signal, const GuestThread* except) {
    for (size_t i = 0; i < threads_.size(); ++i) {
      const CallState::View call = threads_[i]->call.view();
      const bool must_be_aborted = call.in_call && threads_[i].get() != except;
      if ((must_be_aborted || threads_[i]->tid == threads_[i]->guest->pid) &&
          (blocked_in(call, of(i)) & signal_bit(signal)) == 0)
        return must_be_aborted ? threads_[i] : nullptr;
    }
    return nullptr;
  }

  // Returns true if it ends the process, and some thread takes it. All threads have the same actions.
  bool is_fatal(int signal) {
    if ((signal_bit(signal) & (kIgnoredByDefault | kStopSignals)) != 0) return false;
    for (size_t i = 0; i < threads_.size(); ++i) {
      if (of(i) && ((of(i)->caught | of(i)->ignored) & signal_bit(signal)) != 0) return false;
      if (dies_of(signal, *threads_[i], of(i))) return true;
    }
    return false;
  }

  // The mask of a thread that waits in a call stays as it is, so it is read anew once that is known.
  bool is_fatal_in_call(int signal, const GuestThread* sender) const {
    return std::ranges::any_of(threads_, [&](const auto& thread) {
      return (thread.get() == sender || thread->call.view().in_call) && dies_of(signal, *thread, thread->masks());
    });
  }

  bool has_pending(u64 signals) {
    for (size_t i = 0; i < threads_.size(); ++i)
      if (of(i) && ((of(i)->pending | of(i)->shared_pending) & signals) != 0) return true;
    return false;
  }

  bool is_blocked_by_all(int signal) {
    for (size_t i = 0; i < threads_.size(); ++i)
      if ((blocked_in(threads_[i]->call.view(), of(i)) & signal_bit(signal)) == 0) return false;
    return true;
  }

  // Returns the first fatal one of these signals, or 0.
  int first_fatal(u64 signals) {
    for (; signals != 0; signals &= signals - 1)
      if (const int signal = std::countr_zero(signals) + 1; is_fatal(signal)) return signal;
    return 0;
  }

  u64 pending() {
    u64 all = 0;
    for (size_t i = 0; i < threads_.size(); ++i) all |= of(i) ? of(i)->pending | of(i)->shared_pending : 0;
    return all;
  }

 private:
  const std::optional<SignalMasks>& of(size_t i) {
    if (!masks_[i].read) masks_[i] = {true, threads_[i]->masks()};
    return masks_[i].value;
  }

  struct Cached {
    bool read = false;
    std::optional<SignalMasks> value;
  };
  Guest::Threads threads_;
  std::vector<Cached> masks_;
};

}  // namespace

SignalRelay::SignalRelay(Guest& guest, SealedLink link, u64 signalfds)
    : guest_(guest),
      link_(
          std::move(link), signalfds, [&guest] { return guest.is_ending(); },
          [this] { return job_control_.is_stopped_at_home(); }),
      job_control_(guest, link_) {}

void SignalRelay::start() {
  const auto job = [guest = guest_.shared_from_this()] { guest->signals->listen(); };
  guest_.context.executor.on_worker_when_readable(link_.connection().inbox().fd, job);
}

// The link ends when the deputy is gone, has become another program, or has gone home.
void SignalRelay::listen() {
  while (const std::optional<Heard> heard = hear(link_.connection())) {
    take(*heard);
    if (link_.connection().has_input() || link_.connection().has_failed()) continue;
    // One batch follows another, and the way through the event loop takes three wake-ups instead of one.
    constexpr int kNextBatchMs = 250;
    const bool was_batch = heard->type == wire::Type::reply && (heard->seq & wire::kBatchSeq) != 0;
    pollfd input{link_.connection().inbox().fd, POLLIN, 0};
    if (!was_batch || poll(&input, 1, kNextBatchMs) <= 0) return start();
  }
  guest_.on_signal_link_closed();
  link_.on_closed();
  {
    const std::lock_guard lock(mutex_);
    queued_.notify_all();
  }
  guest_.context.tracer.post([] {});  // The visit may be waiting for this to end.
}

// No call that sets an action or a mask is trapped, so they are read now and then while the guest writes.
void SignalRelay::note_fatal_signals() {
  constexpr milliseconds kReadEvery{50};
  if (SteadyClock::now() < fatal_signals_hold_until_ || !guest_.cache.outbox.has_posted_writes()) return;
  fatal_signals_hold_until_ = SteadyClock::now() + kReadEvery;
  ThreadMasks masks(guest_.threads());
  wire::FatalSignals fatal{.last_heard = seen_};
  for (int signal = 1; signal < SIGRTMIN; ++signal)
    if ((wire::kJobEndingSignals & signal_bit(signal)) != 0 && masks.is_fatal(signal))
      fatal.signals |= signal_bit(signal);
  guest_.cache.outbox.note_fatal_signals(fatal);
}

void SignalRelay::take(const Heard& heard) {
  constexpr size_t kAcknowledgeAfter = 32;  // The deputy keeps the signals that it has sent until then.
  if (heard.type == wire::Type::reply) {
    if ((heard.seq & wire::kBatchSeq) != 0) {
      guest_.cache.outbox.on_reply(heard.seq, heard.bytes);
      return note_fatal_signals();
    }
    job_control_.on_answer(heard.seq, heard.ret);
    return link_.on_answer(heard.seq, heard.bytes);
  }
  guest_.protection.note_effect();
  guest_.cache.news().note_signal(guest_.home_pid, heard.type == wire::Type::signal ? heard.seq : 0);
  if (guest_.replicas) guest_.replicas->drop();
  if (heard.type == wire::Type::directed) {
    // The timer has expired at home before it was disarmed there, and has done so here as well.
    if (const siginfo_t& info = heard.signals.front(); info.si_code == SI_TIMER && guest_.timers.has(info.si_timerid))
      return;
    for (const auto& thread : guest_.threads())
      if (thread->slot == heard.slot) return deliver(*thread, heard.signals.front());
    return;
  }
  if (std::ranges::any_of(heard.signals, is_terminal_stop)) job_control_.on_terminal_stop_from_home();
  send(heard.signals, nullptr, WhenFull::keep, static_cast<u32>(heard.seq));
  {
    const std::lock_guard lock(mutex_);
    seen_ = static_cast<u32>(heard.seq);
    queued_.notify_all();
  }
  // The order to leave a signal at home may have come too late.
  const auto is_misplaced = [&](const siginfo_t& each) {
    return each.si_signo > 0 && each.si_signo <= kHighestSignal && is_for_signalfd(each.si_signo, nullptr) &&
           ThreadMasks(guest_.threads()).has_pending(signal_bit(each.si_signo));
  };
  if (!guest_.freezing && !guest_.is_leaving() && std::ranges::any_of(heard.signals, is_misplaced))
    guest_.context.recaller.recall(guest_.shared_from_this(), "a signalfd is to read signals that are here");
  unacknowledged_ += heard.signals.size();
  if (unacknowledged_ < kAcknowledgeAfter) return;
  unacknowledged_ = 0;
  link_.tell(wire::Type::heard);
}

bool SignalRelay::send(std::span<const siginfo_t> together, const GuestThread* sender, WhenFull when_full,
                       std::optional<u32> number) {
  ThreadMasks masks(guest_.threads());
  std::vector<siginfo_t> wanted;
  u64 earlier = 0;
  for (const siginfo_t& info : together) {
    const int signal = info.si_signo;
    if (signal <= 0 || signal > kHighestSignal) continue;
    // A SIGCONT ends a stop even if it is ignored.
    const bool may_continue = signal == SIGCONT && ((earlier & kStopSignals) != 0 || masks.has_pending(kStopSignals) ||
                                                    job_control_.may_be_stopped());
    if (may_continue || !masks.would_drop(signal)) wanted.push_back(info);
    earlier |= signal_bit(signal);
  }
  Guest::Threads takers;
  for (const siginfo_t& info : wanted)
    if (auto taker = masks.taker_in_call(info.si_signo, sender)) takers.push_back(std::move(taker));
  // Natively the kernel ends all threads as soon as such a signal is sent, or a stopped process is continued.
  const bool is_stopped = job_control_.may_be_stopped();
  const bool may_end_threads = guest_.thread_count() > 1 && (!is_stopped || (earlier & signal_bit(SIGCONT)) != 0);
  const int fatal = may_end_threads ? masks.first_fatal(earlier | (is_stopped ? masks.pending() : 0)) : 0;
  const bool is_dying = number && !wanted.empty() && masks.first_fatal(earlier) != 0;
  if (number && (earlier & wire::kJobEndingSignals) != 0) {
    constexpr milliseconds kToDie{250};
    if (!is_dying) guest_.cache.outbox.note_fatal_signals({});
    fatal_signals_hold_until_ = SteadyClock::now() + (is_dying ? kToDie : milliseconds(0));
  }
  bool has_all = true;
  {
    const std::lock_guard lock(mutex_);
    if (wanted.empty() || guest_.is_ending()) return true;  // Its number may be another's.
    for (const siginfo_t& info : wanted) {
      const auto sending = job_control_.before_sending(info.si_signo);
      has_all &= queue_.add(nullptr, info, when_full);
    }
    // The guest may stop again at once, and home ignores an order to stop that does not know of its last SIGCONT.
    if (number && fatal == 0) seen_ = *number;
  }
  if (is_dying) {
    guest_.cache.descriptors.collect_writes();
    guest_.cache.outbox.flush(false);  // Its exit takes longer than a round trip on a LAN.
  }
  if (fatal != 0) await_death(fatal, nullptr, sender, number || sender != nullptr);
  for (const auto& taker : takers) abort_for_signal(*taker);
  request_scan();
  return has_all;
}

// A traced process lives until a thread takes the signal, and one in a call at home would need a round trip for that.
// Its other threads must not meanwhile get results that follow the signal, such as the end of their input.
void SignalRelay::await_death(int signal, GuestThread* receiver, const GuestThread* sender, bool may_wait) {
  constexpr milliseconds kForCpu{250};
  Patience(kForCpu).until([&](milliseconds) {
    if (guest_.is_ending() || guest_.freezing || guest_.must_die_at_home(signal)) return true;
    ThreadMasks masks(receiver != nullptr ? Guest::Threads{receiver->shared_from_this()} : guest_.threads());
    if (!masks.is_fatal(signal)) return true;
    if (masks.is_fatal_in_call(signal, sender) && masks.has_pending(signal_bit(signal))) {
      guest_.end_by(signal);
      return true;
    }
    if (may_wait) std::this_thread::sleep_for(std::chrono::microseconds(200));
    return !may_wait;
  });
}

bool SignalRelay::send(GuestThread& thread, const siginfo_t& info, WhenFull when_full, const GuestThread* sender) {
  const int signal = info.si_signo;
  if (signal <= 0 || signal > kHighestSignal || guest_.is_ending()) return true;
  const auto masks = thread.masks();
  const CallState::View call = thread.call.view();
  const u64 blocked = blocked_in(call, masks);
  const u64 bit = signal_bit(signal);
  if (signal != SIGCONT && masks && ((blocked | masks->blocked | call.awaited) & bit) == 0 &&
      (unwanted_signals(*masks) & bit) != 0)
    return true;  // R10
  if (const auto sending = job_control_.before_sending(signal); !queue_.add(&thread, info, when_full)) return false;
  thread.signal_queued = true;
  const bool may_be_fatal = masks && ((blocked | masks->caught | kIgnoredByDefault | kStopSignals) & bit) == 0;
  if (may_be_fatal && sender != &thread && guest_.thread_count() > 1 && !job_control_.may_be_stopped())
    await_death(signal, &thread, nullptr, sender != nullptr);
  if (call.in_call && (blocked & bit) == 0) abort_for_signal(thread);
  request_scan();
  return true;
}

// The scan may not yet have seen that the program has unblocked the signal.
bool SignalRelay::is_for_signalfd(int signal, const std::shared_ptr<GuestThread>& receiver) {
  return link_.is_for_signalfd(signal) &&
         ThreadMasks(receiver ? Guest::Threads{receiver} : guest_.threads()).is_blocked_by_all(signal);
}

bool SignalRelay::abort_call(GuestThread& thread) {
  return thread.call.abort([&](u64 seq) {
    const wire::AbortCall order{thread.slot, 0, seq};
    link_.tell(wire::Type::abort_call, bytes_of(order));
  });
}

// The scan comes back to a call that is spared.
bool SignalRelay::abort_for_signal(GuestThread& thread) {
  const CallState::View call = thread.call.view();
  return SteadyClock::now() - call.since >= call.head_start && abort_call(thread);
}

// After an outage each link takes its own time to recover, which may be as long as the outage was.
void SignalRelay::await_queued(u32 number) {
  if (has_queued(number)) return;
  const milliseconds limit = milliseconds(5'000) + link_.connection().longest_absence();
  std::unique_lock lock(mutex_);
  const auto decided = [&] { return has_queued(number) || link_.is_closed() || guest_.is_ending(); };
  if (!Patience(limit).until([&](milliseconds slice) { return queued_.wait_for(lock, slice, decided); }))
    fmt::print(stderr, "omig-host: {}: a signal sent before a reply has not come\n", guest_.home_pid.value);
}

// A signal that is blocked in the thread's call can wait for the call's end; fetching it would cut the call.
void SignalRelay::fetch_directed(HomeTid tid, u64 pending) {
  const auto thread = guest_.thread(tid);
  if (!thread || guest_.freezing || guest_.is_ending()) return;
  const CallState::View call = thread->call.view();
  if (call.in_call && !call.abortable) return;
  const wire::TakeDirected order{thread->slot, 0, pending & ~(call.in_call ? blocked_in(call, thread->masks()) : 0)};
  if (order.mask != 0) link_.take_directed(order);
}

// Signals that are here must stay ahead of those that now wait at home, and these may fill home's queue. So a guest
// that goes there runs on while its own queue shrinks. A signal that no thread takes in time travels as pending.
SignalLink::Answer SignalRelay::silence(bool goes_home) {
  constexpr milliseconds kForFew{20}, kForMany{1'000}, kInAll{60'000};
  constexpr size_t kFew = 16;
  deferred_results_.begin();
  if (const auto answer = link_.hold_for_move(); answer != SignalLink::Answer::given) return answer;
  Patience for_next(kForFew);
  size_t shortest = SIZE_MAX;
  bool had_many = queue_.has_overflowed();
  Patience(kInAll).until([&](milliseconds) {
    if (for_next.over() || !let_handlers_run()) return true;
    if (const size_t length = goes_home ? queue_.length() : shortest; length < shortest) {
      shortest = length;
      had_many |= length > kFew;
      for_next = Patience(had_many ? kForMany : kForFew);
    }
    for_next.spend([](milliseconds) { std::this_thread::sleep_for(std::chrono::microseconds(200)); });
    return false;
  });
  return SignalLink::Answer::given;
}

// Returns true if a signal that is here may yet be taken. Real-time signals keep their order, so those of a handler
// that runs just now count too, and that handler gets its results.
bool SignalRelay::let_handlers_run() {
  constexpr u64 kRealTime = ~0ULL << 33;
  bool waiting = queue_.backlog() != 0;
  for (const auto& thread : guest_.threads()) {
    const auto masks = thread->masks();
    if (!masks) continue;
    const u64 pending = masks->pending | masks->shared_pending;
    if ((pending & masks->blocked & kRealTime) != 0) {
      deferred_results_.flush();
      return true;
    }
    waiting = waiting || ((pending & ~masks->blocked) != 0 && !deferred_results_.has(thread->tid));
  }
  return waiting;
}

void SignalRelay::end_silence() {
  link_.release_after_move();
  deferred_results_.end();
}

void SignalRelay::request_scan() {
  requested_at_ = SteadyClock::now();
  wants_scan_ = true;
  guest_.context.tracer.request_tick(kScanSoon);
}

// Scans go on only while something may still wait. Two things change without an event: a mask, which matters if there
// is a signalfd, and CPU time, whose limit and timers the kernel may signal to a thread that sits in a call.
void SignalRelay::scan() {
  if (!wants_scan_.exchange(false) || guest_.is_ending()) return;
  const Guest::Threads threads = guest_.threads();
  if (queue_.backlog() != 0 && !guest_.freezing) drain_backlog(threads);
  const bool waiting = abort_calls_with_signals(threads) || queue_.backlog() != 0;
  const bool has_signalfds = link_.signalfds() != 0;
  if (has_signalfds) follow_signalfds(threads);
  const bool minds_cpu_time = guest_.timers.may_profile() || guest_.account.get().cpu_s.soft != RLIM_INFINITY;
  if (!waiting && !has_signalfds && !minds_cpu_time) return;
  wants_scan_ = true;
  const bool soon = waiting && SteadyClock::now() - requested_at_.load() < kSoonFor;
  guest_.context.tracer.request_tick(soon ? kScanSoon : kScanLater);
}

// A signal of which the kernel has no instance cannot be seen by the program, however long that waits for it.
void SignalRelay::drain_backlog(const Guest::Threads& threads) {
  constexpr u32 kMostStarvedScans = 10;
  const bool has_progressed = queue_.retry();
  u64 unseen = queue_.backlog();
  for (const auto& thread : threads) {
    thread->signal_queued = true;
    if (const auto masks = thread->masks()) unseen &= ~(masks->pending | masks->shared_pending);
  }
  if (has_progressed) requested_at_ = SteadyClock::now();
  starved_scans_ = has_progressed || unseen == 0 ? 0 : starved_scans_ + 1;
  if (starved_scans_ == kMostStarvedScans)
    guest_.context.recaller.recall(guest_.shared_from_this(), "this node has no room for its signals (ulimit -i)");
}

// R4: a thread in a received call cannot see its own pending signals. Returns true if a thread has one yet to take.
bool SignalRelay::abort_calls_with_signals(const Guest::Threads& threads) {
  std::optional<u64> shared;
  const bool is_recent = SteadyClock::now() - requested_at_.load() < kSoonFor / 2;
  u64 assigned = 0;  // These have found the thread that is to run their handlers.
  bool waiting = false;
  for (const auto& thread : with_first_in_front(threads)) {
    if (thread->trace.suspended && !thread->trace.stopped) {
      // Another thread may have taken the signal, and this one would sleep in our rt_sigsuspend.
      if (!thread->has_signal_for_poll()) thread->interrupt();
      waiting = true;
    }
    if (!thread->signal_queued.exchange(false) && shared == 0) continue;
    const auto masks = thread->masks();
    if (!masks) continue;
    shared = masks->shared_pending;
    if (masks->pending != 0) thread->signal_queued = true;
    const CallState::View call = thread->call.view();
    const u64 due = (masks->pending | (masks->shared_pending & ~assigned)) & ~blocked_in(call, masks);
    if (due == 0) continue;
    waiting = true;
    const bool is_aborted =
        call.aborting || (SteadyClock::now() - call.since >= milliseconds(1) && abort_for_signal(*thread));
    // The calls of another thread may keep ending by themselves, and it then never takes the signal.
    if (thread->tid == guest_.pid || (is_aborted && is_recent)) assigned |= due & masks->caught;
  }
  return waiting;
}

// A signalfd reads only what the program blocks. Other signals have their handlers, or end it, here as natively.
void SignalRelay::follow_signalfds(const Guest::Threads& threads) {
  if (guest_.freezing || guest_.is_leaving()) return;
  // Masks change only while it runs. One look more is taken after that, when its last call has begun to wait.
  const u64 cpu_ns = process_cpu_ns(guest_.pid).value_or(0);
  const bool has_run = std::exchange(scanned_cpu_ns_, cpu_ns) != cpu_ns;
  if (!std::exchange(had_run_, has_run) && !has_run) return;
  u64 wanted = link_.signalfds();
  u64 pending = 0;
  for (const auto& thread : threads) {
    const auto masks = thread->masks();
    if (!masks || blocks_for_a_moment(*masks)) continue;
    wanted &= blocked_in(thread->call.view(), masks);
    pending |= masks->pending | masks->shared_pending;
  }
  if ((link_.narrow_to(wanted) & pending) != 0)
    guest_.context.recaller.recall(guest_.shared_from_this(), "a signalfd is to read signals that are here");
}

}  // namespace omig::host
