// SPDX-License-Identifier: Apache-2.0
// Away, a signal costs a trap and a stop under ptrace. So where a thread raises one again and would take it at once,
// this wrapper calls the handler as the kernel would. Each step is right on any node, so a move may come in between.
#include "preload/direct_calls.h"
#include "preload/engine/sys.h"
#include "preload/next_function.h"

extern "C" {
[[gnu::weak]] int gsignal(int signal);  // This is another name of glibc's `raise`.
[[gnu::weak]] int getcontext(void* context);
}

namespace omig {
namespace {

using engine::addr;
using engine::sys;

struct Action {
  u64 handler, flags, restorer, mask;
};

// NOLINTBEGIN(modernize-avoid-c-arrays): There is no C++ library here.
struct Context {
  u64 flags, link;
  struct {
    u64 start;
    u32 flags;
    u64 bytes;
  } alternate_stack;
  u64 registers[32], mask, rest[96];
};
struct FloatingPointState {
  u32 x87[7], sse;
};
// NOLINTEND(modernize-avoid-c-arrays)

int (*next_raise)(int signal);
u64 raised_signals;

constexpr u64 bit_of(int signal) { return 1ULL << (signal - 1); }

void set_mask(u64 mask) {
  constexpr u64 kSet = 2;
  sys(__NR_rt_sigprocmask, kSet, addr(&mask), 0, sizeof mask);
}

// The first of each number is left to the kernel, so that a crash report has the usual frames. Sending a signal of job
// control discards others, and a real-time signal can be refused.
bool is_repeated_plain_signal(int signal) {
  constexpr int kContinue = 18, kLastStop = 22, kFirstRealTime = 32;
  return signal > 0 && signal < kFirstRealTime && (signal < kContinue || signal > kLastStop) &&
         (__atomic_fetch_or(&raised_signals, bit_of(signal), __ATOMIC_RELAXED) & bit_of(signal)) != 0;
}

// A handler with SA_SIGINFO may examine and change the kernel's own frame.
bool has_plain_handler(const Action& action, const Context& context) {
  constexpr u64 kIgnore = 1, kWithInfo = 4, kOnStack = 0x08000000, kOnlyOnce = 0x80000000;
  constexpr u32 kDisarmsItself = 0x80000000;
  return action.handler > kIgnore && (action.flags & (kWithInfo | kOnlyOnce)) == 0 &&
         (context.alternate_stack.flags & kDisarmsItself) == 0 &&
         ((action.flags & kOnStack) == 0 || context.alternate_stack.bytes == 0);
}

// Linux passes a context to every handler, and a place for a siginfo that it does not fill.
void call_handler(int signal, const Action& action, Context* context) {
  constexpr u64 kMayNest = 0x40000000;
  constexpr u32 kUsualSse = 0x1f80;
  FloatingPointState saved;
  asm volatile("fnstenv %0; stmxcsr %1; fninit; ldmxcsr %2" : "=m"(saved.x87), "=m"(saved.sse) : "m"(kUsualSse));
  set_mask(context->mask | action.mask | ((action.flags & kMayNest) != 0 ? 0 : bit_of(signal)));
  reinterpret_cast<void (*)(int, void*, void*)>(action.handler)(signal, context->rest, context);
  asm volatile("fninit; fldenv %0; ldmxcsr %1" : : "m"(saved.x87), "m"(saved.sse));
  sys(__NR_sigaltstack, addr(&context->alternate_stack));
}

// Signals are blocked until the handler begins, because another handler could change the action.
[[gnu::noinline]] bool raise_directly(int signal) {
  constexpr u64 kBlock = 0, kProgramsSignals = ~(bit_of(32) | bit_of(33));
  Context context;
  context.flags = context.link = 0;
  getcontext(&context);
  Action action{};
  sys(__NR_rt_sigprocmask, kBlock, addr(&kProgramsSignals), addr(&context.mask), sizeof context.mask);
  sys(__NR_rt_sigaction, signal, 0, addr(&action), sizeof action.mask);
  sys(__NR_sigaltstack, 0, addr(&context.alternate_stack));
  const bool is_taken = (context.mask & bit_of(signal)) == 0 && has_plain_handler(action, context);
  if (is_taken) call_handler(signal, action, &context);
  set_mask(context.mask);
  return is_taken;
}

}  // namespace

void find_raise() { find_next(&next_raise, "raise"); }

// At home it makes no further call, which a seccomp filter of the program's might forbid.
extern "C" [[gnu::visibility("default")]] int raise(int signal) {
  if (next_raise == nullptr) find_raise();
  if (next_raise == nullptr) return static_cast<int>(result(sys(__NR_tkill, sys(__NR_gettid), signal)));
  const bool is_direct = is_repeated_plain_signal(signal) && next_raise == gsignal && guest_page != nullptr &&
                         guest_page->has_raised != 0 && guest_page->anchor_magic == 0;
  return is_direct && raise_directly(signal) ? 0 : next_raise(signal);
}

}  // namespace omig
