// SPDX-License-Identifier: Apache-2.0
// The program has stopped on another node, and home's process is to stop by the same signal, so that its shell sees it.
//
// That comes late: a SIGCONT may have been sent since, and it would be the last word natively. The host says which
// signals it had seen when it gave the order (wire::Stop). But when a stop signal is sent the kernel also forgets any
// SIGCONT that has come and that nobody has taken; a shell that is quick would wait for ever. One trace is left of it:
// who waited for it in sigtimedwait is awake. So the ear waits there while a second thread, the stopper, sends the stop
// signal, which is still blocked, and looks whether the ear sleeps. From then on the kernel minds the order itself.
//
// SIGSTOP cannot be blocked, so SIGTSTP goes first in its place: the kernel treats SIGCONT alike for both.
#include "preload/engine/state.h"

namespace omig::engine {
namespace {

constexpr int kSigcont = 18, kSigstop = 19, kSigtstp = 20;
// Ends the ear's wait. With kAbortSignal, which other threads send at any time, the wait could end before the stop
// signal is sent. The C library keeps this one from programs as well.
constexpr int kSentSignal = 32;
constexpr u32 kThreadFlags = 0x100 | 0x200 | 0x400 | 0x800 | 0x10000 | 0x40000 | 0x100000 | 0x200000;  // as the ear's
constexpr u64 kStopperStackTop = kSlotStackTop / 2;  // of the ear's stack the lower half, which it does not need

struct Stopper {
  i32 ear;  // its thread
  int signal;
  long stat;  // the ear's in /proc, or why there is none
  u32 tid;    // cleared by the kernel when the stopper is gone (futex)
  bool woke;  // It has sent kSentSignal.
};

// A descriptor of the calling thread's stat, among our own. It is noted nowhere: with the lock held nobody forks, or
// closes a range, as long as it is there.
class Stat {
 public:
  Stat() : locked_(lock_unless_over(block(kEarSlot))) {
    if (!locked_) return;
    const RoomForOurs room;
    constexpr u64 kCloexec = 02000000;
    fd_ = sys(__NR_openat, static_cast<u64>(-100), addr("/proc/thread-self/stat"), kCloexec);
    if (!failed(fd_)) fd_ = move_high(static_cast<int>(fd_));
  }
  ~Stat() {
    if (!failed(fd_)) sys(__NR_close, static_cast<u64>(fd_));
    if (locked_) unlock();
  }
  Stat(const Stat&) = delete;
  Stat& operator=(const Stat&) = delete;
  long fd() const { return fd_; }

 private:
  bool locked_;
  long fd_ = -1;
};

// Where /proc is missing nobody can know: then it does.
bool sleeps(long stat) {
  char text[128];
  const long got = failed(stat) ? 0 : sys(__NR_pread64, static_cast<u64>(stat), addr(text), sizeof text, 0);
  long at = got;
  while (at > 0 && text[at - 1] != ')') --at;  // its name may hold anything
  return at <= 0 || at + 1 >= got || text[at + 1] == 'S';
}

[[noreturn]] void stopper_main(u64 at) {
  Stopper& s = *reinterpret_cast<Stopper*>(at);
  for (int looks = 0; looks < 100'000 && !sleeps(s.stat); ++looks) sys(__NR_sched_yield);
  const u64 pid = static_cast<u64>(sys(__NR_getpid)), ear = static_cast<u64>(s.ear);
  sys(__NR_tgkill, pid, ear, static_cast<u64>(s.signal));
  s.woke = sleeps(s.stat) && sys(__NR_tgkill, pid, ear, kSentSignal) == 0;  // no SIGCONT had come
  exit_thread(0);
}

// The signal is sent to the ear's thread, which blocks it. Returns whether a SIGCONT had come or comes meanwhile: then
// it is in `info`, and the ear throws the signal away when it finds it.
bool is_continued(int signal, u8* info) {
  const Stat stat;
  Stopper s{static_cast<i32>(sys(__NR_gettid)), signal, stat.fd(), 0, false};
  const u64 pid = static_cast<u64>(sys(__NR_getpid));
  const long tid =
      omig_clone(kThreadFlags, slot_address(kEarSlot) + kStopperStackTop, &s.tid, &s.tid, stopper_main, addr(&s));
  if (failed(tid)) {  // no more threads to be had
    sys(__NR_tgkill, pid, static_cast<u64>(s.ear), static_cast<u64>(signal));
    return false;
  }
  const u64 sent = bit(kSentSignal), awaited = bit(kSigcont) | sent;
  constexpr Timespec kLimit{1, 0}, kAtOnce{};
  const long got = sys(__NR_rt_sigtimedwait, addr(&awaited), addr(info), addr(&kLimit), 8);
  for (u32 running; (running = load(&s.tid)) != 0;) futex_wait(&s.tid, running);
  if (s.woke && got != kSentSignal) sys(__NR_rt_sigtimedwait, addr(&sent), 0, addr(&kAtOnce), 8);
  if (got == kSentSignal || got == -EAGAIN) return false;
  if (got != kSigcont) {  // forgotten: nobody knows who sent it
    constexpr int kFromKernel = 0x80;
    const int head[3] = {kSigcont, 0, kFromKernel};
    memset(info, 0, wire::kSiginfoBytes);
    memcpy(info, head, sizeof head);
  }
  return true;
}

// What was sent in the place of SIGSTOP is taken back. If it is gone, a SIGCONT has come, and waits for the ear.
void stop_at_once() {
  const u64 sent = bit(kSigtstp);
  const Timespec now{};
  if (failed(sys(__NR_rt_sigtimedwait, addr(&sent), 0, addr(&now), 8))) return;
  sys(__NR_tgkill, static_cast<u64>(sys(__NR_getpid)), static_cast<u64>(sys(__NR_gettid)), kSigstop);
}

}  // namespace

bool leaves_sigcont() { return state().excluded != ~0ull && (state().excluded & bit(kSigcont)) != 0; }

// The signal is queued while blocked and taken by unblocking it: so it is surely this thread that acts, and here.
bool stop(int signal, u8* info) {
  const int first = signal == kSigstop ? kSigtstp : signal;
  if (leaves_sigcont()) {
    // One that waits may be older than this stop, and be there to be read from a signalfd: the stop makes it void.
    sys(__NR_tgkill, static_cast<u64>(sys(__NR_getpid)), static_cast<u64>(sys(__NR_gettid)), static_cast<u64>(first));
  } else if (is_continued(first, info)) {
    return false;
  }
  if (signal == kSigstop) {
    stop_at_once();
    return true;
  }
  wire::KernelSigaction kept{};
  sys(__NR_rt_sigaction, static_cast<u64>(signal), 0, addr(&kept), 8);
  set_action(signal, 0);
  const u64 mask = bit(signal);
  sys(__NR_rt_sigprocmask, kUnblock, addr(&mask), 0, 8);
  sys(__NR_rt_sigprocmask, kBlock, addr(&mask), 0, 8);
  sys(__NR_rt_sigaction, static_cast<u64>(signal), addr(&kept), 0, 8);
  return true;
}

}  // namespace omig::engine
