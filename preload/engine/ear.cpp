// SPDX-License-Identifier: Apache-2.0
// The ear: the one thread of a deputy process that collects what happens to it and takes orders that cannot wait.
//
// Every thread of a deputy blocks all signals, so they stay pending in the kernel until the ear fetches them one by
// one, in the kernel's order, with their exact siginfo. One reader, so real-time signals keep their order. The ear's
// own link carries signals one way and orders (abort a call, die, stop, exclude) the other.
//
// It is woken out of ppoll by kAbortSignal, which is unblocked only inside ppoll: no wake-up can get lost.
#include "lib/wire/describe.h"
#include "lib/wire/posts.h"
#include "preload/engine/journal.h"
#include "preload/engine/state.h"

namespace omig::engine {
namespace {

constexpr int kSigkill = 9, kSigcont = 18, kSigstop = 19;
constexpr u64 kNeverTaken = bit(kSigkill) | bit(kSigstop) | bit(kAbortSignal);
constexpr u64 kThreadFlags =
    0x100 | 0x200 | 0x400 | 0x800 | 0x10000 | 0x40000 | 0x100000 /* PARENT_SETTID */ | 0x200000 /* CHILD_CLEARTID */;

long put_signalfd_mask() {
  const u64 mask = wanted();
  constexpr u64 kNonblockCloexec = 04000 | 02000000;
  return sys(__NR_signalfd4, static_cast<u64>(static_cast<i64>(state().signal_fd) - 1), addr(&mask), 8,
             kNonblockCloexec);
}

// Sent to the ear's thread alone: a stop that a SIGCONT has forestalled (stop.cpp).
bool is_ours(const u8* info) {
  constexpr int kByTgkill = -6;
  constexpr u64 kTerminalStops = bit(20) | bit(21) | bit(22);
  int signal, code;
  memcpy(&signal, info, sizeof signal);
  memcpy(&code, info + 8, sizeof code);
  return code == kByTgkill && (kTerminalStops & bit(signal)) != 0;
}

// A periodic timer is armed again when its signal is taken, so a fast one would keep the relay busy for good, and fill
// its link. While the signal waits here, the kernel counts overruns instead.
class TimerTicks {
 public:
  // Returns true if that timer has ticked before. Then all signals of its number from before this pass have been taken.
  bool note(const u8* info) {
    constexpr i32 kSigalrm = 14, kByTimer = -2, kByKernel = 0x80;
    struct {
      i32 signal, error, code, padding;
      u32 timer;
    } head;
    memcpy(&head, info, sizeof head);
    if (head.code != kByTimer && (head.code != kByKernel || head.signal != kSigalrm)) return false;
    has_any_ = true;
    const u32 key = head.code == kByTimer ? head.timer + 2 : 1;
    const bool is_repeated = seen_[key % kRemembered] == key;
    seen_[key % kRemembered] = key;
    return is_repeated;
  }
  bool has_any() const { return has_any_; }

 private:
  static constexpr u32 kRemembered = 61;

  u32 seen_[kRemembered] = {};
  bool has_any_ = false;
};

// What is pending together is sent together: the host queues it all before the guest runs a handler, as if it had been
// sent there. `taken`: the siginfo of a SIGCONT that has been taken already.
long send_signals(SlotBlock& ear, const u8* taken, TimerTicks* ticks) {
  Private& st = state();
  struct Message {
    wire::Frame frame;
    u8 info[128];
  };
  static_assert(sizeof(Message) == sizeof(wire::Frame) + 128);
  constexpr u64 kTogether = 16;
  u64 mask = wanted();
  const Timespec now{};
  for (bool more = true; more;) {
    Message messages[kTogether];
    u64 count = 0;
    while (count < kTogether) {
      Message& message = messages[count];
      message.frame = {wire::Type::signal, 128, st.signals_sent + static_cast<u32>(count) + 1};
      memset(message.info, 0, sizeof message.info);
      long got = kSigcont;
      if (taken != nullptr) {
        memcpy(message.info, taken, sizeof message.info);
        taken = nullptr;
      } else {
        got = sys(__NR_rt_sigtimedwait, addr(&mask), addr(message.info), addr(&now), 8);
      }
      if (got == -EINTR || (got > 0 && is_ours(message.info))) continue;
      if (got < 0) break;
      ++count;
      if (ticks->note(message.info)) mask &= ~bit(static_cast<int>(got));
      if (got == kSigcont) st.continued_at = st.signals_sent + static_cast<u32>(count);
      if (const u32 ending = bit(static_cast<int>(got)) & wire::kJobEndingSignals; ending != 0) {
        st.job_ended_by = ending;
        st.job_ended_at = message.frame.seq;
      }
    }
    more = count == kTogether;
    Vector part{messages, count * sizeof(Message)};
    if (count == 0) break;
    for (u64 i = 0; i < count; ++i) journal_signal(kEarSlot, messages[i].info);
    if (const long ret = send_all(ear, &part, 1); ret != 0) return ret;
    __atomic_add_fetch(&st.signals_sent, static_cast<u32>(count), __ATOMIC_RELEASE);
  }
  return 0;
}

// A thread that sees no signal pending and the ear not taking any knows that all that came were sent (call.cpp).
long forward_signals(SlotBlock& ear, const u8* taken = nullptr, bool* has_ticked = nullptr) {
  __atomic_store_n(&state().pass_wanted, 0, __ATOMIC_SEQ_CST);
  const u32 pass = __atomic_add_fetch(&state().ear_passes, 1, __ATOMIC_SEQ_CST);
  TimerTicks ticks;
  const long ret = send_signals(ear, taken, &ticks);
  if (has_ticked != nullptr) *has_ticked = ticks.has_any();
  store_and_wake(&state().ear_passes, pass + 1);
  return ret;
}

void abort_call(const wire::AbortCall& order) {
  if (!is_thread_slot(order.slot)) return;
  SlotBlock& b = block(order.slot);
  __atomic_store_n(&b.abort_seq, order.seq, __ATOMIC_SEQ_CST);
  poke(b);
}

// The host asks for each abort once.
void poke_again() {
  state().poke_failed = 0;
  for (u32 slot = 0; is_thread_slot(slot); slot = next_slot(slot))
    if (is_aborted(block(slot))) poke(block(slot));
}

[[noreturn]] void die(int signal) {
  constexpr int kSigsys = 31;
  if (signal == kSigsys)
    say("omig: the node ", anchor().node, static_cast<u64>(sys(__NR_getpid)),
        " was visiting serves no 32-bit system call; the process ends (status 159): start it with runhome\n");
  if (wire::kDumpingSignals & bit(signal)) {
    const u64 none[2] = {0, 0};
    sys(__NR_prlimit64, 0, 4 /* RLIMIT_CORE */, addr(none), 0);
  }
  set_action(signal, 0);
  const u64 pid = static_cast<u64>(sys(__NR_getpid));
  sys(__NR_kill, pid, static_cast<u64>(signal));
  const u64 mask = bit(signal);
  sys(__NR_rt_sigprocmask, kUnblock, addr(&mask), 0, 8);
  for (;;) sys(__NR_kill, pid, kSigkill);
}

bool is_sigcont_pending() {
  u64 pending = 0;
  sys(__NR_rt_sigpending, addr(&pending), 8);
  return (pending & bit(kSigcont)) != 0;
}

// Answers whether a SIGCONT ended the stop, or came before it. Without one there was no stop: the kernel does not stop
// orphaned process groups.
long serve_stop(SlotBlock& ear, const wire::Stop& order, bool whole, u64 seq) {
  Private& st = state();
  const bool crossed = st.continued_at != 0 && static_cast<i32>(st.continued_at - order.signals_seen) > 0;
  const bool is_continued = order.is_from_home != 0 && leaves_sigcont() && is_sigcont_pending();
  if (whole && (crossed || is_continued)) return send_reply(ear, seq, 1);
  u8 continued[wire::kSiginfoBytes];
  if (stop(static_cast<int>(order.signal), continued)) return send_reply(ear, seq, is_sigcont_pending() ? 1 : 0);
  const long ret = send_reply(ear, seq, 1);
  if (ret != 0) return ret;
  if (load(&st.ear_hold) == 0 && (wanted() & bit(kSigcont)) != 0) return forward_signals(ear, continued);
  // Back to where it was, for a new program or for the next place. Only by its own number may a thread say so much.
  sys(__NR_rt_sigqueueinfo, static_cast<u64>(sys(__NR_gettid)), kSigcont, addr(continued));
  return 0;
}

long exclude(SlotBlock& ear, u64 mask, u64 seq) {
  state().excluded = mask;
  if (const long ret = settle_directed(ear); ret != 0) return ret;
  // The host lets the guest go on when it has this answer, so what has been held comes first.
  if (const long ret = load(&state().ear_hold) == 0 ? forward_signals(ear) : 0; ret != 0) return ret;
  const long ret = put_signalfd_mask();
  return send_reply(ear, seq, failed(ret) ? ret : 0);
}

// These two frames are for wire::kAbleToUpdate. They are not answered.
long serve_update(SlotBlock& ear, const wire::Frame& frame) {
  if (frame.type == wire::Type::write_memory) return serve_write_memory(ear, frame);
  wire::Call call;
  if (frame.bytes != sizeof call) return -EPROTO;
  if (const long ret = recv_exact(ear, &call, sizeof call); ret != 0) return ret;
  constexpr u64 kFree = 8;  // MADV_FREE, for wire::kAbleToTakePages
  if (call.nr != __NR_munmap && (call.nr != __NR_madvise || call.args[2] != kFree)) return -EPROTO;
  sys(call.nr, call.args[0], call.args[1], call.args[2]);
  return 0;
}

// The kernel copies the bytes, because a file that has been truncated would end the deputy with SIGBUS.
long serve_read_pin(SlotBlock& ear, const wire::Frame& frame) {
  wire::PageRun run;
  if (frame.bytes != sizeof run) return -EPROTO;
  if (const long ret = recv_exact(ear, &run, sizeof run); ret != 0) return ret;
  if (run.bytes > wire::kMostPinBytes) return -EPROTO;
  if (const long ret = ensure_scratch(ear, run.bytes); ret != 0) return send_reply(ear, frame.seq, ret);
  const auto bytes = static_cast<u32>(run.bytes);
  struct {
    wire::Frame frame;
    wire::Reply reply;
  } head{{wire::Type::reply, static_cast<u32>(sizeof(wire::Reply)) + bytes, frame.seq}, {0, bytes}};
  Vector parts[2] = {{&head, sizeof head}, {reinterpret_cast<const void*>(ear.scratch), bytes}};
  const Vector pinned{reinterpret_cast<const void*>(run.address), bytes};
  const bool is_read = sys(__NR_process_vm_readv, ear.tid, addr(&parts[1]), 1, addr(&pinned), 1, 0) == bytes;
  const long ret = is_read ? send_all(ear, parts, 2) : send_reply(ear, frame.seq, -EFAULT);
  trim_scratch(ear, 0);
  return ret;
}

long serve_order(SlotBlock& ear) {
  wire::Frame frame;
  if (const long ret = recv_exact(ear, &frame, sizeof frame); ret != 0) return ret == -EAGAIN ? 0 : ret;
  if (frame.type == wire::Type::account) return serve_account(ear, frame);
  if (frame.type == wire::Type::write_memory || frame.type == wire::Type::call) return serve_update(ear, frame);
  if (frame.type == wire::kReadPin) return serve_read_pin(ear, frame);
  if (frame.type == wire::kPosts) return serve_posts(ear, frame);
  if (frame.type == wire::Type::heard) return frame.bytes == 0 ? 0 : -EPROTO;
  union {
    wire::AbortCall abort;
    wire::TakeDirected directed;
    wire::Stop stop;
    u64 number;
  } body{};
  const bool to_thread = frame.type == wire::Type::abort_call || frame.type == wire::Type::take_directed;
  const bool whole_stop = frame.type == wire::Type::stop && frame.bytes == sizeof body.stop;
  static_assert(sizeof body.abort == sizeof body.directed && sizeof body.abort == sizeof body.stop);
  const u32 bytes = to_thread || whole_stop ? sizeof body : sizeof body.number;
  if (frame.bytes != bytes) return -EPROTO;
  if (const long ret = recv_exact(ear, &body, bytes); ret != 0) return ret;
  const bool is_signal = body.number >= 1 && body.number <= 64;
  switch (frame.type) {
    case wire::Type::abort_call: abort_call(body.abort); return 0;
    case wire::Type::take_directed: ask_for_directed(body.directed); return 0;
    case wire::Type::die:
      if (!is_signal) return -EPROTO;
      die(static_cast<int>(body.number));
    case wire::Type::stop:
      if (!is_signal) return -EPROTO;
      return serve_stop(ear, body.stop, whole_stop, frame.seq);
    case wire::Type::exclude: return exclude(ear, body.number, frame.seq);
    default: return -EPROTO;
  }
}

// Whether somebody else decides what the end of this link means: the threads' links do while the process changes place.
bool changing_place() {
  Private& st = state();
  if (load(&st.relinking) != 0 || load(&st.ready) != 0 || load(&st.phase) != kCommitted) return true;
  // Stored before relinking is cleared: a new link is waiting to be taken.
  return __atomic_load_n(&st.ear_next_fd, __ATOMIC_SEQ_CST) != 0;
}

void take_next_link(SlotBlock& ear) {
  Private& st = state();
  // Another thread may fork at any moment, and the child closes what is noted: so each descriptor is noted as long as
  // it is open. The lock would not do: who stops the ear holds it.
  const i32 next = __atomic_load_n(&st.ear_next_fd, __ATOMIC_SEQ_CST);
  if (next == 0) return;
  sys(__NR_close, st.ear_fd - 1);
  __atomic_store_n(&st.ear_fd, next, __ATOMIC_SEQ_CST);
  __atomic_store_n(&st.ear_next_fd, 0, __ATOMIC_SEQ_CST);
  ear.link_fd = next;
  st.continued_at = st.job_ended_by = 0;  // who is there now counts from here on
  seals_of(ear) = seals_of(ear, 1);
  forget_input(ear);
}

// Waits for something to do. Bit 0: signals, bit 1: the link. `deaf`: the link is known to be at its end.
// After a timer's signal, it takes none for a moment unless a reply waits for them.
u32 wait_for_work(SlotBlock& ear, bool deaf, bool has_ticked) {
  Private& st = state();
  const u32 asked = load(&st.pass_wanted) != 0 && load(&st.ear_hold) == 0 ? 1 : 0;
  if (!deaf && has_input(ear)) return 2 | asked;
  Pollfd polls[2] = {{has_ticked || load(&st.ear_hold) ? -1 : st.signal_fd - 1, kPollIn, 0},
                     {deaf ? -1 : ear.link_fd - 1, kPollIn, 0}};
  const u64 mask = ~bit(kAbortSignal);
  constexpr Timespec kLookAgain{0, 100'000'000};  // whether the process has stayed, or a signal can be sent
  constexpr Timespec kAtOnce{};
  Timespec between_ticks{0, 250'000};
  const u64 limit = asked != 0               ? addr(&kAtOnce)
                    : has_ticked             ? addr(&between_ticks)
                    : deaf || st.poke_failed ? addr(&kLookAgain)
                                             : 0;
  if (sys(__NR_ppoll, addr(polls), 2, limit, addr(&mask), 8) <= 0) return asked;
  return (polls[0].revents ? 1u : asked) | (polls[1].revents ? 2u : 0u);
}

[[noreturn]] void ear_main(u64) {
  Private& st = state();
  SlotBlock& ear = block(kEarSlot);
  // Before the host has confirmed, signals belong to the program that may yet go on here.
  while (load(&st.phase) == kUndecided && !load(&st.ear_stop)) futex_wait(&st.phase, kUndecided);
  bool deaf = false, has_ticked = false;
  while (!load(&st.ear_stop)) {
    if (__atomic_load_n(&st.ear_next_fd, __ATOMIC_ACQUIRE) != 0) {
      take_next_link(ear);
      deaf = false;
    }
    if (deaf && !changing_place()) deaf = false;  // so it is the end of the guest, unless the link can be mended
    const u32 work = wait_for_work(ear, deaf, has_ticked);
    has_ticked = false;
    if (st.poke_failed) poke_again();
    long ret = 0;
    if (!load(&st.ear_hold)) ret = send_directed(ear);
    if (ret == 0 && work & 1 && !load(&st.ear_hold)) ret = forward_signals(ear, nullptr, &has_ticked);
    if (ret == 0 && work & 2) ret = serve_order(ear);
    if (ret == 0 || load(&st.ear_stop)) continue;
    if (!changing_place()) lost(ear);
    deaf = true;
  }
  exit_thread(0);
}

}  // namespace

// What is pending for the thread that executes another program stays pending in that program, which has no handler for
// it and dies. hold_ear waits until we are through, and then no more are sent: an abort that comes so late is for a
// call that is over, and whoever wants a directed signal asks again.
void poke(const SlotBlock& b) {
  Private& st = state();
  __atomic_store_n(&st.ear_poking, 1, __ATOMIC_SEQ_CST);
  if (__atomic_load_n(&st.ear_hold, __ATOMIC_SEQ_CST) == 0) {
    if (sys(__NR_tgkill, sys(__NR_getpid), static_cast<u64>(b.tid), kAbortSignal) == -EAGAIN) st.poke_failed = 1;
  }
  __atomic_store_n(&st.ear_poking, 0, __ATOMIC_SEQ_CST);
}

bool is_aborted(SlotBlock& b) {
  const u64 seq = __atomic_load_n(&b.abort_seq, __ATOMIC_ACQUIRE);
  return load(&b.in_use) != 0 && seq != 0 && seq == __atomic_load_n(&b.last_seq, __ATOMIC_ACQUIRE);
}

u64 wanted() { return ~(kNeverTaken | state().excluded); }

// A signal that the kernel raised before the call ended (SIGCHLD before wait4 returns, one sent by who then wrote to
// our pipe) is handled before the program sees the result. So the reply waits until the ear has sent it, and says how
// far the host must have read. What is still pending after a whole pass of the ear was sent to one thread
// (directed.cpp). No short time limit could tell the two apart, because the ear may have to wait for a CPU.
u32 signals_before(SlotBlock& b) {
  Private& st = state();
  constexpr Timespec kLook{0, 5'000'000};
  // A link that is stuck may keep the ear. One that could not be woken would not come however long this waits.
  const auto most_looks = [&] { return 200 * (3 + (load(&st.poke_failed) != 0 ? 0 : u64{anchor().patience_s})); };
  u64 pending = 0;
  sys(__NR_rt_sigpending, addr(&pending), 8);
  pending &= wanted();
  b.left_pending &= pending;
  const bool needs_pass = pending != b.left_pending;
  const u32 last = (__atomic_load_n(&st.ear_passes, __ATOMIC_SEQ_CST) + (needs_pass ? 3 : 1)) & ~1U;
  for (u64 looks = 0; load(&st.ear_hold) == 0 && load(&st.ear_stop) == 0 && !is_restarting(); ++looks) {
    const u32 passes = load(&st.ear_passes);
    if (static_cast<i32>(passes - last) >= 0) break;
    if (looks >= most_looks()) {
      b.left_pending = pending;
      break;
    }
    if (last - passes > 1 && __atomic_exchange_n(&st.pass_wanted, 1, __ATOMIC_SEQ_CST) == 0) wake_ear();
    futex_wait(&st.ear_passes, passes, &kLook);
  }
  const u32 sent = load(&st.signals_sent);
  return __atomic_exchange_n(&b.signals_told, sent, __ATOMIC_RELAXED) == sent ? 0 : sent;
}

void fill_extra(wire::ProcessExtra* extra) {
  constexpr u64 kGetXcompPerm = 0x1022;
  sys(__NR_arch_prctl, kGetXcompPerm, addr(&extra->extended));
  for (u64 signal = 1; signal <= 64; ++signal) sys(__NR_rt_sigaction, signal, 0, addr(&extra->actions[signal - 1]), 8);
}

// Expects the abort handler in place and state().excluded set. The thread waits for the phase before it does anything.
long start_ear() {
  Private& st = state();
  if (!map_slot(kEarSlot)) return -ENOMEM;
  SlotBlock& ear = block(kEarSlot);
  trim_kept(ear);
  drop_gather_buffer();
  memset(&ear, 0, sizeof ear);
  ear.slot = kEarSlot;
  st.signal_fd = 0;
  const RoomForOurs room;
  long fd = put_signalfd_mask();
  if (fd < 0) return fd;
  fd = move_high(static_cast<int>(fd));
  if (fd < 0) return fd;
  st.signal_fd = static_cast<i32>(fd + 1);
  st.ear_stop = st.ear_hold = st.ear_poking = st.pass_wanted = st.job_ended_by = 0;
  const u64 kept = ~0ull;
  u64 before;
  sys(__NR_rt_sigprocmask, kSetMask, addr(&kept), addr(&before), 8);
  const long tid =
      omig_clone(kThreadFlags, slot_address(kEarSlot) + kSlotStackTop, &st.ear_tid, &st.ear_tid, ear_main, 0);
  sys(__NR_rt_sigprocmask, kSetMask, addr(&before), 0, 8);
  if (tid < 0) return tid;
  ear.tid = static_cast<i32>(tid);
  ear.in_use = 1;
  return 0;
}

void wake_ear() {
  const u32 tid = load(&state().ear_tid);
  if (tid != 0 && sys(__NR_tgkill, sys(__NR_getpid), tid, kAbortSignal) == -EAGAIN)
    __atomic_store_n(&state().poke_failed, 1, __ATOMIC_SEQ_CST);
}

// The link is shut down so that an ear that is blocked in it comes back, too.
void stop_ear() {
  Private& st = state();
  __atomic_store_n(&st.ear_stop, 1, __ATOMIC_SEQ_CST);
  if (st.ear_fd > 0) sys(__NR_shutdown, static_cast<u64>(st.ear_fd - 1), 2);
  futex_wake_all(&st.phase);
  wake_ear();
  for (u32 tid; (tid = load(&st.ear_tid)) != 0;) futex_wait(&st.ear_tid, tid);
  close_fd(&st.ear_fd);
  close_fd(&st.ear_next_fd);
  close_fd(&st.signal_fd);
  drop_gather_buffer();
}

}  // namespace omig::engine
