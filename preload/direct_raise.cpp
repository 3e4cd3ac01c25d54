// SPDX-License-Identifier: Apache-2.0
// Away, a signal costs a trap and a stop under ptrace. So where a thread raises one again and would take it at once,
// this wrapper builds the signal frame itself. Each step is right on any node, so a move may come in between.
#include "lib/image/sigframe.h"
#include "lib/wire/link.h"
#include "preload/direct_calls.h"
#include "preload/engine/sys.h"
#include "preload/next_function.h"

namespace omig {
namespace {

using engine::addr;
using engine::bit;
using engine::sys;

// Only FXSAVE has one layout on all processors, and no other registers need to survive a function call.
// NOLINTBEGIN(modernize-avoid-c-arrays): There is no C++ library here.
struct HandlerStack {
  u64 padding = 0;  // A function begins with its stack 8 bytes off the alignment.
  SignalFrame frame{.uc_flags = 6, .cs = 0x33, .ss = 0x2b};
  u8 siginfo[wire::kSiginfoBytes] = {};
  alignas(16) u8 fxsave[512] = {};
};
// NOLINTEND(modernize-avoid-c-arrays)

Next<int(int)> next_raise{"raise"};
u64 raised_signals;

// The first of each number is left to the kernel, so that a crash report has the usual frames. Sending a signal of job
// control discards others, and a real-time signal can be refused.
bool is_repeated_plain_signal(int signal) {
  constexpr int kContinue = 18, kLastStop = 22, kFirstRealTime = 32;
  return signal > 0 && signal < kFirstRealTime && (signal < kContinue || signal > kLastStop) &&
         (__atomic_fetch_or(&raised_signals, bit(signal), __ATOMIC_RELAXED) & bit(signal)) != 0;
}

bool has_plain_handler(const wire::KernelSigaction& action, const SignalFrame& frame) {
  using engine::kIgnore, engine::kSiginfo;
  constexpr u64 kHasRestorer = 0x04000000, kOnStack = 0x08000000, kOnlyOnce = 0x80000000;
  constexpr u32 kDisarmsItself = 0x80000000;
  return action.handler > kIgnore && (action.flags & (kSiginfo | kOnlyOnce | kHasRestorer)) == kHasRestorer &&
         (frame.altstack_flags & kDisarmsItself) == 0 && ((action.flags & kOnStack) == 0 || frame.altstack_bytes == 0);
}

// The handler returns to the restorer, whose rt_sigreturn continues here. Nothing below `stack` may be in use.
[[gnu::always_inline]] inline void run_on(HandlerStack* stack, u64 handler, int signal) {
  SignalFrame* frame = &stack->frame;
  void* info = stack->siginfo;
  void* context = &frame->uc_flags;
  asm volatile(
      "lea 1f(%%rip), %%r8; mov %%r8, %c[rip](%0); mov %%rsp, %c[rsp](%0); mov %%rbp, %c[rbp](%0);"
      "mov %0, %%rsp; xor %%eax, %%eax; jmp *%1; 1:"
      : "+a"(frame), "+c"(handler), "+D"(signal), "+S"(info), "+d"(context)
      : [rip] "i"(__builtin_offsetof(SignalFrame, rip)), [rsp] "i"(__builtin_offsetof(SignalFrame, rsp)),
        [rbp] "i"(__builtin_offsetof(SignalFrame, rbp))
      : "rbx", "r8", "r9", "r10", "r11", "r12", "r13", "r14", "r15", "cc", "memory");
}

// Signals are blocked until the handler begins, because another handler could change the action.
[[gnu::noinline]] bool raise_directly(int signal) {
  constexpr u64 kProgramsSignals = ~(bit(32) | bit(33)), kMayNest = 0x40000000;
  constexpr u32 kUsualSse = 0x1f80;
  auto* const stack = static_cast<HandlerStack*>(__builtin_alloca(sizeof(HandlerStack)));
  *stack = {};
  SignalFrame& frame = stack->frame;
  wire::KernelSigaction action;
  sys(__NR_rt_sigprocmask, engine::kBlock, addr(&kProgramsSignals), addr(&frame.sigmask), sizeof frame.sigmask);
  sys(__NR_rt_sigaction, signal, 0, addr(&action), sizeof action.mask);
  sys(__NR_sigaltstack, 0, addr(&frame.altstack_sp));
  if ((frame.sigmask & bit(signal)) != 0 || !has_plain_handler(action, frame)) {
    engine::set_mask(frame.sigmask);
    return false;
  }
  frame.return_address = action.restorer;
  frame.oldmask = frame.sigmask;
  frame.fpstate = addr(stack->fxsave);
  asm volatile("fxsave64 %0; fninit; ldmxcsr %1" : "+m"(stack->fxsave) : "m"(kUsualSse));
  engine::set_mask(frame.sigmask | action.mask | ((action.flags & kMayNest) != 0 ? 0 : bit(signal)));
  run_on(stack, action.handler, signal);
  // That return has cleared the protection keys' register. One without extended state gives it its usual value again.
  frame.fpstate = 0;
  frame.return_address = action.restorer;
  run_on(stack, reinterpret_cast<u64>(+[] {}), 0);
  asm volatile("fxrstor64 %0" : : "m"(stack->fxsave));
  return true;
}

}  // namespace

// At home it makes no further call, which a seccomp filter of the program's might forbid.
extern "C" [[gnu::visibility("default")]] int raise(int signal) {
  if (next_raise.get() == nullptr) return static_cast<int>(result(sys(__NR_tkill, sys(__NR_gettid), signal)));
  const bool is_direct = is_repeated_plain_signal(signal) && next_raise.is_glibcs() && guest_page != nullptr &&
                         guest_page->has_raised != 0 && guest_page->anchor_magic == 0;
  return is_direct && raise_directly(signal) ? 0 : next_raise.get()(signal);
}

}  // namespace omig
