// SPDX-License-Identifier: Apache-2.0
#include "homed/host/stops/traps.h"

#include <fmt/format.h>
#include <sys/syscall.h>
#include <sys/time.h>

#include "homed/host/platform/adaptation.h"
#include "homed/host/platform/trap_filter.h"
#include "homed/host/process/guest.h"
#include "homed/host/signal/local_waits.h"

namespace omig::host {
namespace {

// Returns the result of a call that asks for the time, or nothing for any other.
std::optional<i64> tell_time(const GuestThread& thread, const ClockShift& shift, const user_regs_struct& regs) {
  const auto now = [&](clockid_t clock) {
    return timespec_from_ns(shift.now_ns(clock, thread.guest->context.facts.monotonic_offset_ns));
  };
  const auto put = [&](u64 at, const auto& value) { return write_memory(thread.tid, at, &value, sizeof value); };
  if (regs.orig_rax == SYS_clock_gettime) return put(regs.rsi, now(static_cast<clockid_t>(regs.rdi))) ? 0 : -EFAULT;
  if (regs.orig_rax == SYS_time) {
    const time_t seconds = now(CLOCK_REALTIME_COARSE).tv_sec;
    return regs.rdi == 0 || put(regs.rdi, seconds) ? seconds : -EFAULT;
  }
  if (regs.orig_rax != SYS_gettimeofday) return std::nullopt;
  struct timezone zone{};
  syscall(SYS_gettimeofday, nullptr, &zone);
  const timespec time = now(CLOCK_REALTIME);
  return put(regs.rdi, timeval{time.tv_sec, time.tv_nsec / 1000}) && (regs.rsi == 0 || put(regs.rsi, zone)) ? 0
                                                                                                            : -EFAULT;
}

void continue_with(GuestThread& thread, const user_regs_struct& regs) {
  set_registers(thread.tid, regs);
  thread.renew_freeze();
  thread.resume();
}

bool wait_by_local_clock(GuestThread& thread, const ClockShift& shift, user_regs_struct regs) {
  const std::array<u64, 6> args = arguments_of(regs);
  const auto wait = std::ranges::find_if(waits_until(), [&](const WaitUntil& each) {
    return each.call.nr == regs.orig_rax && std::ranges::all_of(each.call.conditions, [&](const auto& condition) {
             return (args.at(condition.argument) & condition.mask) == condition.value;
           });
  });
  if (wait == waits_until().end()) return false;
  const u32 argument = wait->call.nonzero_argument.value_or(0);
  if (timespec deadline{}; read_memory(thread.tid, args.at(argument), &deadline, sizeof deadline))
    replace_wait_argument(thread, regs, argument,
                          shift.local_deadline(wait->clock, deadline, thread.guest->context.facts.monotonic_offset_ns));
  thread.renew_freeze();
  thread.resume_to_syscall_stop();
  return true;
}

bool emulate_cpuid(GuestThread& thread, user_regs_struct regs) {
  constexpr u16 kCpuid = 0xa20f;
  if (u16 code = 0; !read_memory(thread.tid, regs.rip, &code, sizeof code) || code != kCpuid) return false;
  const auto result =
      thread.guest->context.facts.adaptation->cpuid_at_home(static_cast<u32>(regs.rax), static_cast<u32>(regs.rcx));
  if (!result) return false;
  std::tie(regs.rax, regs.rbx, regs.rcx, regs.rdx) = std::tuple_cat(*result);
  regs.rip += sizeof kCpuid;
  continue_with(thread, regs);
  return true;
}

}  // namespace

bool on_trapped_call(GuestThread& thread, user_regs_struct regs) {
  const Adaptation& adaptation = *thread.guest->context.facts.adaptation;
  const std::optional<ClockShift>& shift = adaptation.shift();
  const std::optional<UnlikeCall> unlike = adaptation.unlike(regs.orig_rax, arguments_of(regs));
  if (unlike && !unlike->result) {
    const u64 nr = regs.orig_rax;
    rewind_call(&regs);
    regs.orig_rax = ~0ULL;  // The kernel skips the call.
    set_registers(thread.tid, regs);
    execute_at_home(thread, fmt::format("it needs syscall {}, which the visited kernel lacks", nr));
    return true;
  }
  std::optional<i64> result = unlike ? unlike->result : std::nullopt;
  if (!result && shift) result = tell_time(thread, *shift, regs);
  if (!result) return shift && wait_by_local_clock(thread, *shift, regs);
  regs.rax = static_cast<u64>(*result);
  regs.orig_rax = ~0ULL;
  continue_with(thread, regs);
  return true;
}

// A faulting instruction has had no effect, so home can execute it.
bool on_trapped_instruction(GuestThread& thread, const siginfo_t& info) {
  user_regs_struct regs{};
  if ((info.si_signo != SIGSEGV && info.si_signo != SIGILL) || info.si_code <= 0 || !get_registers(thread.tid, &regs))
    return false;
  const Adaptation& adaptation = *thread.guest->context.facts.adaptation;
  if (info.si_signo == SIGSEGV && info.si_code == SI_KERNEL) return emulate_cpuid(thread, regs);
  const std::optional<VdsoProxy>& proxy = adaptation.proxy();
  if (info.si_signo == SIGSEGV ? adaptation.is_home_vdso_data(reinterpret_cast<u64>(info.si_addr))
                               : proxy && proxy->is_missing_function(regs.rip))
    execute_at_home(thread, "it needs the vdso of its home's kernel");
  else if (info.si_signo == SIGILL && adaptation.lacks_instructions())
    execute_at_home(thread, "it needs an instruction that the visited processor lacks");
  else
    return false;
  return true;
}

void leave_vdso_proxy(GuestThread& thread) {
  const std::optional<VdsoProxy>& proxy = thread.guest->context.facts.adaptation->proxy();
  if (user_regs_struct regs{}; proxy && get_registers(thread.tid, &regs) && proxy->leave(thread.tid, &regs))
    set_registers(thread.tid, regs);
}

}  // namespace omig::host
