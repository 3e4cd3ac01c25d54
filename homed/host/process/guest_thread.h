// SPDX-License-Identifier: Apache-2.0
// One thread of a guest. It runs, or is in a call that the host serves, or is stopped for its tracer. signals.md has
// the state machine.
#pragma once

#include <atomic>
#include <condition_variable>
#include <csignal>
#include <future>
#include <map>
#include <memory>
#include <mutex>

#include "homed/host/files/news.h"
#include "homed/host/memory/guest_files.h"
#include "homed/host/net/channel.h"
#include "homed/host/net/deputy_link.h"
#include "homed/host/process/idle_deputies.h"
#include "homed/host/process/signal_storm.h"
#include "homed/host/process/thread_burst.h"
#include "homed/host/process/usage.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/ptrace/sleep_probe.h"
#include "homed/host/ptrace/trace.h"

namespace omig::host {

class Guest;
class LoadPrefetch;
struct OpenFile;
using SteadyClock = std::chrono::steady_clock;

// The call that the host serves for a thread. Any thread may use this class.
class CallState {
 public:
  struct View {
    bool in_call = false;
    bool abortable = false;
    bool aborting = false;  // The deputy has been told to give the call up.
    SteadyClock::time_point since;
    SteadyClock::duration head_start{};  // No signal aborts it for so long.
    std::optional<u64> mask;             // The signal mask of ppoll and the like, until the thread's next call.
    u64 awaited = 0;  // What its sigtimedwait takes. /proc shows these as unblocked, but none is dropped.
  };

  View view() const {
    const std::lock_guard lock(mutex_);
    return view_;
  }
  // `seq` names the call in an order to abort it. Without one it cannot be aborted.
  void begin(std::optional<u64> seq = std::nullopt, SteadyClock::duration head_start = {}) {
    const std::lock_guard lock(mutex_);
    view_.in_call = true;
    view_.abortable = seq.has_value();
    view_.aborting = false;
    view_.since = SteadyClock::now();
    view_.head_start = head_start;
    seq_ = seq.value_or(0);
  }
  void end() {
    const std::lock_guard lock(mutex_);
    view_.in_call = view_.aborting = false;
  }
  void set_mask(std::optional<u64> mask) {
    const std::lock_guard lock(mutex_);
    view_.mask = mask;
  }
  void set_awaited(u64 signals) {
    const std::lock_guard lock(mutex_);
    view_.awaited = signals;
  }
  // Calls `send(seq)` and returns true unless there is nothing to abort. The lock is held meanwhile, because the deputy
  // remembers only the last order, and that must not be one for an earlier call.
  template <typename Send>
  bool abort(const Send& send) {
    const std::lock_guard lock(mutex_);
    if (!view_.in_call || !view_.abortable || view_.aborting) return false;
    view_.aborting = true;
    send(seq_);
    return true;
  }

 private:
  mutable std::mutex mutex_;
  View view_;
  u64 seq_ = 0;
};

// A call that a move has cut short.
struct CutCall {
  wire::CutShort how = wire::CutShort::no;
  u64 done_bytes = 0;  // A write, or a recv with MSG_WAITALL, goes on behind these, and its result counts them.
  bool local = false;  // The guest's own kernel executes it, so it says nothing of a notified call.
};

// How an interrupted call is to go on (signals.md R6, R7). It belongs to whoever the thread stands still for: the
// system-call server during a notification, the tracer during a stop.
struct RestartState {
  bool eintr_ok = false;  // The call had begun, so the program may see EINTR.
  syscalls::Restart kind = syscalls::Restart::never;
  CutCall cut;
  u64 reissue_rip = 0;  // The cut call is issued again from here; a signal that comes first ends it.
  u64 mask_address = 0;
  std::array<u64, 4> wait_call{};  // The next call with this number and these arguments waits for the rest only.
  bool tried_home = false;         // The last call has sent the process home for want of memory there.
  bool waits_here = false;         // Its last trapped call was a futex wait that the guest's kernel executes.
  // A freeze reads these two while the thread runs.
  std::atomic<u64> wait_deadline_ns = 0;  // This is on CLOCK_MONOTONIC here; 0 means none.
  std::atomic<bool> at_home = false;      // Its restart_syscall finishes a sleep that began at home.
};

// How far the clone of a birth has got. The tracer sets this, and the worker that has arranged the birth waits for it.
class CloneProgress {
 public:
  enum class Stage {
    running,
    interrupted,  // The kernel has given up the call before it took a number. The parent may now be stopped for long.
    reissued,     // The parent waits in its seccomp stop again.
    over,         // The child has been created, or given up.
  };

  void set(Stage stage) {
    const std::lock_guard lock(mutex_);
    stage_ = stage;
    changed_.notify_all();
  }
  // Returns false if it is still at this stage after so long.
  bool await_end_of(Stage stage, std::chrono::milliseconds limit) {
    std::unique_lock lock(mutex_);
    return changed_.wait_for(lock, limit, [&] { return stage_ != stage; });
  }
  bool is_over() const { return stage_ == Stage::over; }

 private:
  std::mutex mutex_;
  std::condition_variable changed_;
  std::atomic<Stage> stage_ = Stage::running;
};

// A child or thread that home has made, and that is about to be created here.
struct Birth {
  HomeTid home_tid;
  std::optional<Arrival> link, ear;
  std::optional<IdleDeputy> idle;      // A thread takes this over, and then has no `link`.
  GuestFiles::Pins pins;               // These are the ones that its process at home has.
  std::shared_ptr<void> shared_views;  // See Replicas::share_views().
  u64 table_version = 0;               // Its parent's descriptor table had this before the fork.
  bool is_thread = false;
  std::array<u64, 6> original_args{};
  u64 flags = 0;  // These are clone's, as the host has changed them.
  u64 sigmask = 0;
  std::shared_ptr<CloneProgress> progress = std::make_shared<CloneProgress>();
  u64 original_nr = 0;  // The program has made this call, which here is always clone.
};

// Only the tracer uses this.
struct TraceState {
  bool stopped = false;  // It is in a stop that the tracer has not continued.
  bool frozen = false;   // That stop is for a move.
  bool paused = false;   // That stop is to slow its process.
  // An interrupt for a pause has been sent, and no stop has shown that it is used up.
  bool may_have_interrupt = false;
  bool group_stopped = false;
  bool suspended = false;  // It executes our rt_sigsuspend in place of its ppoll, whose registers are saved_regs.
  user_regs_struct saved_regs{};
  u64 siginfo_at = 0;  // Its sigtimedwait writes a siginfo here, which must be decoded.
  siginfo_t fatal{};   // It is to die of this signal at home, unless si_signo is 0.
  u64 returns_for_sigbus = 0;
  std::optional<SleepProbe> probe;
  struct Replaced {
    u32 argument = 0;
    u64 original = 0;
  };
  std::optional<Replaced> rest_pointer;  // A register has our pointer to the rest of a wait in place of the program's.
  std::unique_ptr<Birth> birth;
  SignalStorm storm;
};

using ThreadName = std::array<char, 16>;
using AnswerKey = std::array<u64, 5>;  // This is a call's number, and what its answer depends on.

// What home has answered to a call without an effect (syscall/constant_calls.cpp).
struct KnownAnswer {
  i64 result = 0;
  std::vector<u8> output;
  Observation seen;
};

class GuestThread : public std::enable_shared_from_this<GuestThread> {
 public:
  // `link` is its deputy's.
  GuestThread(std::shared_ptr<Guest> of, HostTid here, HomeTid at_home, Arrival link);
  GuestThread(std::shared_ptr<Guest> of, HostTid here, const IdleDeputy& idle);

  const std::shared_ptr<Guest> guest;  // A worker may still hold the thread when its process is long gone.
  const pid_t tid;                     // This is its number on this node.
  const HomeTid home_tid;
  const u32 slot;
  const std::shared_ptr<DeputyLink> shared_deputy;  // It may outlive the thread (idle_deputies.h).
  DeputyLink& deputy = *shared_deputy;
  // Deputies of one lineage have the same name, credentials, priority and whatever else a thread inherits.
  std::atomic<u64> lineage = new_lineage();
  std::atomic<bool> may_leave_deputy_idle = false;
  std::atomic<u32> restarted_forks = 0;  // Signals have turned so many back in a row.
  u64 first_lineage = 0;
  std::optional<ThreadName> first_name;  // It is known once the thread has taken another.
  ThreadBurst burst;
  CallState call;
  RestartState restart;
  TraceState trace;
  CpuMeter cpu;
  std::array<u64, 2> robust_words{};        // Its deputy has registered these (coherence/robust_words.h).
  u64 low_semaphore = 0;                    // It holds this one, whose value was small (coherence/semaphores.h).
  std::atomic<long> injected_call = -1;     // The tracer has it make this call, which is to run here.
  std::atomic<bool> signal_queued = false;  // A signal for this thread alone may still be pending.

  // The system-call server uses these.
  std::atomic<bool> copies_file = false;   // A freeze waits for its call at home, as it does for a write to a file.
  std::atomic<bool> awaits_reply = false;  // The event loop waits for its deputy.
  std::shared_ptr<const Fd> mapped_copy;   // It keeps the file that it has just mapped until its next call.
  rusage usage{};                          // This is what RUSAGE_THREAD said last, at usage_since.
  SteadyClock::time_point usage_since;
  KnownAnswer process_usage;   // This is the deputy's answer to RUSAGE_SELF.
  KnownAnswer children_usage;  // This is the whole answer to RUSAGE_CHILDREN.
  std::map<AnswerKey, KnownAnswer> answers;
  std::weak_ptr<OpenFile> last_poller;  // This is the descriptor of its last epoll_wait.
  // It has learned from memory what this relative has done, so its next call waits for that one's posted writes.
  struct {
    std::weak_ptr<Guest> relative;
    std::optional<u64> last_batch;  // It has learned nothing of later ones, which a stop of the relative may hold up.
  } follows;

  // The thread is about to change something that its children would inherit.
  void leave_lineage() {
    lineage = new_lineage();
    may_leave_deputy_idle = false;
  }

  // Its deputy's successor is given the first name, and so is of the first lineage.
  void note_new_name() { lineage = new_lineage(); }

  // Waits for the writes of the process that it `follows`. Returns false if that takes a thread that may block.
  bool await_relative(bool may_block);
  // Returns null if the thread is to prefetch no loads.
  LoadPrefetch* load_prefetch();

  std::optional<SignalMasks> masks() const { return read_masks(status_.get()); }
  // Returns true if a signal is pending that the mask of its ppoll lets in.
  bool has_signal_for_poll() const;
  // Returns true if the host, and not the guest's kernel, is the one that has interrupted such a call.
  bool is_notified(u64 nr, const user_regs_struct& regs) const;
  void will_reissue(CutCall cut, const user_regs_struct& rewound);

  // The kernel orders the turns of the server and the tracer. These two tell the language.
  void hand_over() { turns_.fetch_add(1, std::memory_order_release); }
  void take_over() const { (void)turns_.load(std::memory_order_acquire); }

  // Only the tracer may call these.
  void resume(int signal = 0);
  bool resume_to_syscall_stop();
  void interrupt() const;
  // Any stop uses up a pending PTRACE_INTERRUPT. This asks again if its process is being frozen.
  void renew_freeze() const;

 private:
  static u64 new_lineage();

  Fd status_;
  std::shared_ptr<LoadPrefetch> load_prefetch_;
  std::atomic<u32> turns_ = 0;
};

// The thread stays in its stop, and its process goes home. If that move fails, it meets the same instruction again.
void execute_at_home(GuestThread& thread, std::string reason);

// Has the tracer do `work` and waits for it, unless the thread was killed: its number may then be another's.
void run_on_tracer(const GuestThread& thread, const std::function<void()>& work);

// The marshaller's view of a guest's memory, through a thread that lives.
class GuestMemory final : public syscalls::Memory {
 public:
  explicit GuestMemory(pid_t tid) : tid_(tid) {}
  bool read(GuestAddr from, void* to, u64 bytes) override {
    return bytes == 0 || read_memory(tid_, from.value, to, bytes) || read_write_only(from, to, bytes);
  }
  bool write(GuestAddr to, const void* from, u64 bytes) override {
    return bytes == 0 || write_memory(tid_, to.value, from, bytes);
  }
  bool read_pieces(std::span<const iovec> from, std::span<u8> to) override { return read_memory(tid_, from, to); }
  bool write_pieces(std::span<const iovec> to, std::string_view from) override { return write_memory(tid_, to, from); }

 private:
  bool read_write_only(GuestAddr from, void* to, u64 bytes) const;

  pid_t tid_;
};

inline constexpr int kFirstRealTimeSignal = 32;

constexpr u64 signal_bit(int signal) { return 1ULL << (signal - 1); }

}  // namespace omig::host
