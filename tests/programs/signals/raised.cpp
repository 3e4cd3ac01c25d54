// SPDX-License-Identifier: Apache-2.0
// A signal that is raised again and again has its handler run as the kernel runs it, whatever the action's flags.
#include <cpuid.h>
#include <ucontext.h>
#include <unwind.h>

#include <cfenv>
#include <csetjmp>
#include <csignal>

#include "tests/programs/program.h"

namespace {

struct Seen {
  int calls, rounding;
  bool blocks_own, blocks_other, is_on_stack, had_blocked_own;
} seen;
sigjmp_buf way_out;

bool is_blocked(int signal) {
  sigset_t now;
  sigprocmask(SIG_BLOCK, nullptr, &now);
  return sigismember(&now, signal) == 1;
}

void change_mask(int how, int signal) {
  sigset_t one;
  sigemptyset(&one);
  sigaddset(&one, signal);
  sigprocmask(how, &one, nullptr);
}

void observe(int signal, siginfo_t* /*info*/, void* context) {
  stack_t stack;
  sigaltstack(nullptr, &stack);
  seen = {seen.calls + 1,
          fegetround(),
          is_blocked(signal),
          is_blocked(SIGUSR2),
          stack.ss_flags == SS_ONSTACK,
          sigismember(&static_cast<ucontext_t*>(context)->uc_sigmask, signal) == 1};
  // The return undoes these.
  fesetround(FE_DOWNWARD);
  change_mask(SIG_BLOCK, SIGHUP);
}

void install(void (*handler)(int, siginfo_t*, void*), unsigned flags) {
  struct sigaction action{};
  action.sa_sigaction = handler;
  action.sa_flags = static_cast<int>(flags);
  sigaddset(&action.sa_mask, SIGUSR2);
  CHECK_EQ(sigaction(SIGUSR1, &action, nullptr), 0);
  seen = {};
}

// The C library declares `raise` as a function that calls nothing of this file.
void send() {
  asm volatile("" : : "r"(&seen) : "memory");
  CHECK_EQ(raise(SIGUSR1), 0);
  asm volatile("" : : "r"(&seen) : "memory");
}

void check_flags(unsigned flags, bool has_stack) {
  static char room[1 << 16];
  const stack_t stack{room, has_stack ? 0 : SS_DISABLE, sizeof room};
  CHECK_EQ(sigaltstack(&stack, nullptr), 0);
  install(observe, flags);
  fesetround(FE_UPWARD);
  send();
  CHECK(seen.calls == 1 && seen.blocks_other && !seen.had_blocked_own);
  CHECK_EQ(seen.rounding, FE_TONEAREST);
  CHECK_EQ(seen.blocks_own, (flags & SA_NODEFER) == 0);
  CHECK_EQ(seen.is_on_stack, has_stack && (flags & SA_ONSTACK) != 0);
  CHECK_EQ(fegetround(), FE_UPWARD);
  CHECK(!is_blocked(SIGHUP) && !is_blocked(SIGUSR1) && !is_blocked(SIGUSR2));
  CHECK_EQ(signal(SIGUSR1, SIG_IGN) == SIG_DFL, (flags & SA_RESETHAND) != 0);
  send();
  CHECK_EQ(seen.calls, 1);
}

void check_blocked_and_left() {
  install(observe, 0);
  change_mask(SIG_BLOCK, SIGUSR1);
  send();
  send();
  CHECK_EQ(seen.calls, 0);
  change_mask(SIG_UNBLOCK, SIGUSR1);
  send();
  CHECK_EQ(seen.calls, 2);
  install([](int, siginfo_t*, void*) { siglongjmp(way_out, 1); }, 0);
  if (sigsetjmp(way_out, 0) == 0) send();
  CHECK(is_blocked(SIGUSR1) && is_blocked(SIGUSR2) && !is_blocked(SIGHUP));
  change_mask(SIG_UNBLOCK, SIGUSR1);
  change_mask(SIG_UNBLOCK, SIGUSR2);
}

unsigned protection_keys() {
  unsigned value = 0, unused = 0, features = 0;
  __get_cpuid_count(7, 0, &unused, &unused, &features, &unused);
  if ((features & bit_OSPKE) != 0) asm volatile("rdpkru" : "=a"(value) : "c"(0) : "rdx");
  return value;
}

_Unwind_Reason_Code count_signal_frame(_Unwind_Context* frame, void* /*unused*/) {
  int is_interrupted = 0;
  _Unwind_GetIPInfo(frame, &is_interrupted);
  seen.calls += is_interrupted;
  return _URC_NO_REASON;
}

void examine_frame(int /*signal*/, siginfo_t* /*info*/, void* context) {
  CHECK_EQ(_Unwind_Backtrace(count_signal_frame, nullptr), _URC_END_OF_STACK);
  static_cast<ucontext_t*>(context)->uc_mcontext.fpregs->cwd |= FE_TOWARDZERO;
}

void check_frame() {
  const unsigned keys = protection_keys();
  install(examine_frame, 0);
  send();
  CHECK_EQ(seen.calls, 1);
  CHECK_EQ(fegetround(), FE_TOWARDZERO);
  CHECK_EQ(protection_keys(), keys);
}

}  // namespace

int main() {
  for (int round = 0; round < 2; ++round) {
    ready_and_wait();
    for (int turn = 0; turn < 3; ++turn) check_frame();
    for (const unsigned flags : std::initializer_list<unsigned>{0, SA_NODEFER, SA_ONSTACK, SA_RESETHAND, SA_SIGINFO})
      for (const bool has_stack : {true, false}) check_flags(flags, has_stack);
    check_blocked_and_left();
  }
  return 0;
}
