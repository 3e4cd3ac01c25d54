// SPDX-License-Identifier: Apache-2.0
#include "homed/host/coherence/trampoline.h"

#include <sys/ptrace.h>
#include <sys/syscall.h>

#include <cstring>

#include "homed/host/ptrace/saved_registers.h"
#include "homed/host/sandbox/listener.h"
#include "homed/host/signal/siginfo.h"
#include "homed/host/signal/signal_relay.h"

namespace omig::host {
namespace {

constexpr u64 kCopyAt = kTrampoline + kPageSize / 2;
constexpr u64 kSavedRaxAt = kTrampoline + kPageSize - sizeof(u64);
constexpr std::array<u8, 2> kStoreRax{0x48, 0xa3};  // An absolute address follows each of these two.
constexpr std::array<u8, 1> kLoadAl{0xa0};
constexpr std::array<u8, 2> kUndefined{0x0f, 0x0b};
constexpr u64 kInstructionFaults = signal_bit(SIGBUS) | signal_bit(SIGSEGV) | signal_bit(SIGFPE) | signal_bit(SIGILL);
constexpr u64 kIgnoreAction = 1;
constexpr std::array<u8, 2> kSyscallCode{0x0f, 0x05};

// The end is marked by a second fault at the same address, `mov al, [address]`. A single step or an int3 would force a
// SIGTRAP, and so have one more signal's mask and action to be repaired. Another thread may have mapped private memory
// there meanwhile, so rax is saved before that load, and an ud2 follows it.
// The first byte of the operand would not do, because it may be in a block of a watched file, which stays mapped.
std::vector<u8> trampoline_code(const Instruction& instruction, u64 copy_at, u64 fault) {
  std::vector<u8> code = instruction.relocated;
  const auto displacement = static_cast<i32>(copy_at - kTrampoline - code.size());
  std::memcpy(code.data() + instruction.displacement_at, &displacement, sizeof displacement);
  for (const std::span<const u8> part :
       std::array<std::span<const u8>, 5>{kStoreRax, bytes_of(kSavedRaxAt), kLoadAl, bytes_of(fault), kUndefined})
    code.append_range(part);
  return code;
}

// Lets the thread run until an instruction faults, or through one system call. Returns false if it has died. A stop of
// the process takes effect, but is reported only when the thread goes on, and so is a signal that somebody has sent.
bool run_trampoline(GuestThread& thread, bool is_call) {
  const auto request = is_call ? PTRACE_SYSCALL : PTRACE_CONT;
  std::vector<siginfo_t> sent;
  bool was_interrupted = false;
  for (int pass = 0, stops = is_call ? 2 : 1; stops > 0;) {
    const int status = ptrace(request, thread.tid, 0, std::exchange(pass, 0)) == 0 ? wait_stop(thread.tid) : -1;
    siginfo_t info{};
    if (status < 0 || ptrace(PTRACE_GETSIGINFO, thread.tid, 0, &info) != 0) return false;
    if (status >> 16 != 0) {
      was_interrupted = true;
    } else if (info.si_signo == SIGSTOP) {
      thread.guest->signals->job_control().on_stop_signal(is_internal(info) ? 0 : SIGSTOP);
      pass = SIGSTOP;
    } else if (info.si_code <= 0) {
      sent.push_back(info.si_code == carrier::kCode ? info : encode_siginfo(info));
    } else {
      --stops;
    }
  }
  for (const siginfo_t& info : sent)
    syscall(SYS_rt_tgsigqueueinfo, thread.guest->pid, thread.tid, info.si_signo, &info);
  if (was_interrupted) thread.interrupt();
  return true;
}

void set_bus_action(GuestThread& thread, const wire::KernelSigaction& action) {
  const std::array<u64, 4> arguments{SIGBUS, kCopyAt, 0, sizeof action.mask};
  if (!write_memory(thread.tid, kTrampoline, kSyscallCode.data(), kSyscallCode.size()) ||
      !write_memory(thread.tid, kCopyAt, &action, sizeof action) || !set_mask(thread.tid, ~0ULL))
    return;
  thread.hand_over();
  inject_syscall(thread.tid, kTrampoline, SYS_rt_sigaction, arguments);
  thread.take_over();
  thread.interrupt();  // The injection may have passed over a stop.
}

// A stop of the process interrupts the call while it waits for the server to let it pass.
long execute_call_at(u64 instruction, GuestThread& thread, long nr, const std::array<u64, 6>& arguments) {
  const SavedRegisters saved(thread.tid);
  user_regs_struct regs{};
  bool is_alive = static_cast<bool>(saved);
  thread.injected_call = nr;
  do {
    is_alive = is_alive && prepare_injection(thread.tid, instruction, nr, arguments, 0) &&
               run_trampoline(thread, true) && get_registers(thread.tid, &regs);
  } while (is_alive && static_cast<long>(regs.rax) == kRestartSys);
  thread.injected_call = -1;
  return is_alive ? static_cast<long>(regs.rax) : -ESRCH;
}

}  // namespace

std::optional<user_regs_struct> execute_on_copy(GuestThread& thread, const Instruction& instruction,
                                                const user_regs_struct& regs, u64 fault, std::span<u8> operand) {
  const u64 copy_at = kCopyAt + instruction.address % kWidestOperand;  // It is aligned as the original is.
  const std::vector<u8> code = trampoline_code(instruction, copy_at, fault);
  user_regs_struct after = regs;
  after.rip = kTrampoline;
  u64 mask = 0;
  if (!write_memory(thread.tid, kTrampoline, code.data(), code.size()) ||
      !write_memory(thread.tid, copy_at, operand.data(), operand.size()) || !get_mask(thread.tid, &mask) ||
      !set_mask(thread.tid, ~kInstructionFaults) || !set_registers(thread.tid, after) || !run_trampoline(thread, false))
    return std::nullopt;
  const u64 undefined_at = kTrampoline + code.size() - kUndefined.size();
  const u64 load_at = undefined_at - sizeof fault - kLoadAl.size();
  const bool is_done =
      get_registers(thread.tid, &after) && (after.rip == load_at || after.rip == undefined_at) &&
      (after.rip != undefined_at || read_memory(thread.tid, kSavedRaxAt, &after.rax, sizeof after.rax)) &&
      read_memory(thread.tid, copy_at, operand.data(), operand.size());
  if (const auto action = thread.guest->remote.bus_action(); action.handler == kIgnoreAction)
    set_bus_action(thread, action);
  set_mask(thread.tid, mask);
  after.rip = regs.rip + instruction.length;
  return is_done ? std::optional(after) : std::nullopt;
}

long execute_behind_call(GuestThread& thread, long nr, const std::array<u64, 6>& arguments) {
  user_regs_struct regs{};
  if (!get_registers(thread.tid, &regs)) return -ESRCH;
  return execute_call_at(regs.rip - kSyscallCode.size(), thread, nr, arguments);
}

long execute_at_fault(GuestThread& thread, long nr, const std::array<u64, 6>& arguments) {
  if (!write_memory(thread.tid, kTrampoline, kSyscallCode.data(), kSyscallCode.size())) return -ESRCH;
  const long result = execute_call_at(kTrampoline, thread, nr, arguments);
  thread.interrupt();  // The injection may have passed over a stop.
  return result;
}

// The kernel keeps no record of the mask. With one thread, a handler that is gone shows that SIGBUS was blocked.
// Otherwise it is taken to be as SIGSEGV is, for programs block all signals, or all but those of faults.
bool undo_forced_sigbus(GuestThread& thread, const user_regs_struct& regs) {
  u64 mask = 0;
  if (!get_mask(thread.tid, &mask)) return false;
  const wire::KernelSigaction action = thread.guest->remote.bus_action();
  const std::optional<SignalMasks> masks = action.handler != 0 ? thread.masks() : std::nullopt;
  const bool is_reset = masks && ((masks->caught | masks->ignored) & signal_bit(SIGBUS)) == 0;
  const bool is_certain = action.handler > kIgnoreAction && thread.guest->thread_count() == 1;
  const bool was_blocked = is_certain ? is_reset : (mask & signal_bit(SIGSEGV)) != 0;
  if (is_reset) {
    set_bus_action(thread, action);
    set_registers(thread.tid, regs);
  }
  if (is_reset || was_blocked) set_mask(thread.tid, mask | (was_blocked ? signal_bit(SIGBUS) : 0));
  return is_reset && action.handler > kIgnoreAction && !is_certain;
}

}  // namespace omig::host
