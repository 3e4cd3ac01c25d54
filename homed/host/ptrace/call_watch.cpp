// SPDX-License-Identifier: Apache-2.0
#include "homed/host/ptrace/call_watch.h"

#include <linux/audit.h>
#include <sys/mman.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include <thread>
#include <utility>

#include "homed/host/ptrace/trace.h"
#include "lib/syscalls/table.h"

namespace omig::host {
namespace {

constexpr std::chrono::microseconds kLookEvery{50};  // waitid has no time-out of its own.

enum class MappingEffect { none, remaps, must_wait };

__ptrace_syscall_info call_at_stop(pid_t tid) {
  __ptrace_syscall_info call{};
  ptrace(PTRACE_GET_SYSCALL_INFO, tid, sizeof call, &call);
  return call;
}

// A new task would not be watched, and an exec must not be traced. A call that no guest can make may do anything.
MappingEffect effect_of_entry(const __ptrace_syscall_info& call) {
  constexpr u64 kPlainFlags = MAP_FIXED | MAP_NORESERVE | MAP_POPULATE | MAP_STACK;
  const syscalls::Row* const row = syscalls::find(static_cast<u32>(call.entry.nr));
  if (call.arch != AUDIT_ARCH_X86_64 || row == nullptr || row->route == syscalls::Route::come_home ||
      row->route == syscalls::Route::absent)
    return MappingEffect::must_wait;
  const u64 third = call.entry.args[2];
  switch (call.entry.nr) {
    case SYS_brk:
    case SYS_munmap:
    case SYS_mremap: return MappingEffect::remaps;
    case SYS_mmap:
      return (call.entry.args[3] & ~kPlainFlags) == (MAP_PRIVATE | MAP_ANONYMOUS) && third != PROT_EXEC
                 ? MappingEffect::remaps
                 : MappingEffect::must_wait;
    case SYS_mprotect: return third == PROT_EXEC ? MappingEffect::must_wait : MappingEffect::none;
    case SYS_madvise:
      return third == MADV_DONTNEED || third == MADV_FREE ? MappingEffect::none : MappingEffect::must_wait;
    case SYS_arch_prctl:
    case SYS_clone:
    case SYS_clone3:
    case SYS_execve:
    case SYS_execveat:
    case SYS_exit:
    case SYS_exit_group:
    case SYS_fork:
    case SYS_ioctl:
    case SYS_mlock:
    case SYS_mlock2:
    case SYS_mlockall:
    case SYS_pkey_mprotect:
    case SYS_prctl:
    case SYS_shmat:
    case SYS_vfork: return MappingEffect::must_wait;
    default: return MappingEffect::none;
  }
}

// Even an ignored signal ends a wait of a traced thread with EINTR. The freeze knows how to make up for that.
MappingEffect effect_of_call(pid_t tid) {
  const __ptrace_syscall_info call = call_at_stop(tid);
  if (call.op == PTRACE_SYSCALL_INFO_ENTRY) return effect_of_entry(call);
  return call.op == PTRACE_SYSCALL_INFO_EXIT && call.exit.rval != -EINTR ? MappingEffect::none
                                                                         : MappingEffect::must_wait;
}

}  // namespace

bool watch_calls(std::span<const pid_t> tids, const std::function<bool()>& is_done) {
  bool has_remapped = false;
  while (!is_done()) {
    bool is_idle = true;
    for (const pid_t tid : tids) {
      siginfo_t stop{};
      if (waitid(P_PID, static_cast<id_t>(tid), &stop, WEXITED | WSTOPPED | WNOHANG | WNOWAIT | __WALL) != 0)
        return has_remapped;
      if (stop.si_pid == 0) continue;
      if (stop.si_code != CLD_TRAPPED || (stop.si_status >> 8) != 0) return has_remapped;
      const bool is_call = stop.si_status == (SIGTRAP | 0x80);
      const MappingEffect effect = is_call ? effect_of_call(tid) : MappingEffect::none;
      if (effect == MappingEffect::must_wait) return has_remapped;
      has_remapped = has_remapped || effect == MappingEffect::remaps;
      ptrace(PTRACE_SYSCALL, tid, 0, is_call ? 0 : stop.si_status);
      is_idle = false;
    }
    if (is_idle) std::this_thread::sleep_for(kLookEvery);
  }
  return has_remapped;
}

void step_through_calls(pid_t tid, const std::function<bool()>& is_done) {
  while (!is_done()) {
    siginfo_t stop{};
    if (waitid(P_PID, static_cast<id_t>(tid), &stop, WEXITED | WSTOPPED | WNOHANG | WNOWAIT | __WALL) != 0) return;
    if (stop.si_pid != 0 && (stop.si_code != CLD_TRAPPED || stop.si_status != (SIGTRAP | 0x80))) return;
    if (stop.si_pid != 0) ptrace(PTRACE_SYSCALL, tid, 0, 0);
    std::this_thread::sleep_for(kLookEvery);
  }
}

void put_off_call(pid_t tid) {
  constexpr u64 kSyscallInstructionBytes = 2;
  user_regs_struct regs{};
  if (call_at_stop(tid).op != PTRACE_SYSCALL_INFO_ENTRY || !get_registers(tid, &regs)) return;
  regs.rax = std::exchange(regs.orig_rax, ~0ULL);
  regs.rip -= kSyscallInstructionBytes;
  set_registers(tid, regs);
}

}  // namespace omig::host
