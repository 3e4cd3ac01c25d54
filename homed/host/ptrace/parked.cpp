// SPDX-License-Identifier: Apache-2.0
#include "homed/host/ptrace/parked.h"

#include <sys/syscall.h>

#include <cstring>

#include "homed/host/ptrace/proc.h"
#include "homed/host/ptrace/timed_wait.h"
#include "homed/host/ptrace/trace.h"
#include "lib/image/disk_checkpoint.h"
#include "lib/image/sigframe.h"
#include "preload/engine/head.h"

namespace omig::host {
namespace {

// The software bytes of a signal frame give its size, where those of ptrace have the enabled features.
bool read_extended_state(pid_t pid, u64 address, image::Thread* thread) {
  constexpr u32 kSoftwareAt = 464, kSizeAt = 480, kHeaderAt = 512;
  u32 size = 0;
  return read_memory(pid, address + kSizeAt, &size, sizeof size) && size > kHeaderAt &&
         read_memory(pid, address, thread->xsave, kSoftwareAt) &&
         read_memory(pid, address + kHeaderAt, thread->xsave + kHeaderAt,
                     std::min(size, thread->xsave_bytes) - kHeaderAt);
}

}  // namespace

bool is_parked(const user_regs_struct& regs) {
  return in_engine(regs) && regs.orig_rax == SYS_select && regs.r9 == kParkedMark;
}

u32 slot_of_parked(const user_regs_struct& regs) { return (regs.rsp - kSlotsAddress) / kSlotWindow; }

bool read_parked_state(pid_t pid, image::Thread* thread) {
  user_regs_struct& r = thread->regs;
  const u64 slot = slot_address(slot_of_parked(r));
  SlotBlock block{};
  Rest rest{};
  SignalFrame f;
  if (!read_memory(pid, slot, &block, sizeof block) || !read_memory(pid, slot + kSlotRest, &rest, sizeof rest) ||
      !read_memory(pid, slot + kSlotFrame, &f, sizeof f) || !read_extended_state(pid, f.fpstate, thread))
    return false;
  r.r8 = f.r8, r.r9 = f.r9, r.r10 = f.r10, r.r11 = f.r11;
  r.r12 = f.r12, r.r13 = f.r13, r.r14 = f.r14, r.r15 = f.r15;
  r.rdi = f.rdi, r.rsi = f.rsi, r.rbp = f.rbp, r.rbx = f.rbx;
  r.rdx = f.rdx, r.rax = f.rax, r.rcx = f.rcx, r.rsp = f.rsp;
  r.rip = f.rip, r.eflags = f.rflags, r.orig_rax = ~0ULL;
  thread->sigmask = f.sigmask;
  thread->altstack_sp = f.altstack_sp;
  thread->altstack_flags = f.altstack_flags;
  thread->altstack_bytes = f.altstack_bytes;
  thread->cut_short = block.cut_short;
  thread->done_bytes = block.done_bytes;
  if (rest.how != RestHow::none) thread->sleep_deadline_ns = rest.deadline_ns;
  forget_the_rest(pid, thread);
  return true;
}

}  // namespace omig::host
