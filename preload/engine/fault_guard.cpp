// SPDX-License-Identifier: Apache-2.0
#include "preload/engine/fault_guard.h"

#include "preload/engine/state.h"

namespace omig::engine {

// NOLINTBEGIN(modernize-avoid-c-arrays): There is no C++ library here.
struct FaultGuard {
  void* jump[5];
  struct {
    i32 signal, error, code;
    u64 address;
    u8 rest[wire::kSiginfoBytes - 3 * sizeof(u64)];
  } caught;
};
// NOLINTEND(modernize-avoid-c-arrays)

namespace {

constexpr int kSigbus = 7, kSigsegv = 11;
constexpr u64 kFaultSignals = bit(kSigbus) | bit(kSigsegv);

[[noreturn]] void abandon_work() { __builtin_longjmp(state().fault_guard->jump, 1); }

// It returns through the kernel, which restores the thread's rights for protection keys.
void on_fault(int /*signal*/, const void* info, u8* context) {
  auto& frame = *reinterpret_cast<SignalFrame*>(context - sizeof(SignalFrame::return_address));
  memcpy(&state().fault_guard->caught, info, wire::kSiginfoBytes);
  frame.sigmask |= kFaultSignals;
  frame.rip = addr(abandon_work);
}

[[gnu::noinline]] bool run_unblocked(void (*work)(const void*), const void* argument) {
  if (__builtin_setjmp(state().fault_guard->jump) != 0) return false;
  sys(__NR_rt_sigprocmask, kUnblock, addr(&kFaultSignals), 0, 8);
  work(argument);
  sys(__NR_rt_sigprocmask, kBlock, addr(&kFaultSignals), 0, 8);
  return true;
}

// The kernel also sends SIGBUS as an early warning of bad memory, which nobody has touched.
bool is_own_fault(const FaultGuard& guard, const wire::PageRun& pages) {
  constexpr i32 kEarlyWarning = 5;
  const auto& caught = guard.caught;
  return caught.code > 0 && (caught.signal != kSigbus || caught.code != kEarlyWarning) &&
         caught.address - pages.address < pages.bytes;
}

// Any other signal is the program's. The kernel takes its code only from the thread that is named.
void requeue(const FaultGuard& guard) {
  constexpr i32 kSentToThread = -6;
  const long tid = sys(__NR_gettid);
  if (guard.caught.code == kSentToThread)
    sys(__NR_rt_tgsigqueueinfo, sys(__NR_getpid), tid, guard.caught.signal, addr(&guard.caught));
  else
    sys(__NR_rt_sigqueueinfo, tid, guard.caught.signal, addr(&guard.caught));
}

bool run_with_handlers(const wire::PageRun& pages, void (*work)(const void*), const void* argument) {
  wire::KernelSigaction bus{}, segv{};
  sys(__NR_rt_sigaction, kSigbus, 0, addr(&bus), 8);
  sys(__NR_rt_sigaction, kSigsegv, 0, addr(&segv), 8);
  if (bus.handler == kIgnore || segv.handler == kIgnore) return false;  // Restoring that would discard a pending one.
  FaultGuard guard{};
  state().fault_guard = &guard;
  set_action(kSigbus, addr(on_fault), kSiginfo);
  set_action(kSigsegv, addr(on_fault), kSiginfo);
  const bool is_done = run_unblocked(work, argument);
  sys(__NR_rt_sigaction, kSigbus, addr(&bus), 0, 8);
  sys(__NR_rt_sigaction, kSigsegv, addr(&segv), 0, 8);
  state().fault_guard = nullptr;
  if (!is_done && !is_own_fault(guard, pages)) requeue(guard);
  return is_done;
}

}  // namespace

// The lock keeps a fork from inheriting the handlers, and an exec from replacing them.
bool run_guarded(const wire::PageRun& pages, void (*work)(const void*), const void* argument) {
  if (!try_lock()) return false;
  const bool is_done = load(&state().ear_hold) == 0 && run_with_handlers(pages, work, argument);
  unlock();
  return is_done;
}

}  // namespace omig::engine
