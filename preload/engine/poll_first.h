// SPDX-License-Identifier: Apache-2.0
// Makes a thread poll a file before it issues its call on that file (omig_wait_first in start.S). The engine and movers
// both do this, each with its own struct of registers.
#pragma once

#include <asm/unistd.h>

#include <cstddef>

#include "preload/engine/head.h"

namespace omig {

constexpr bool is_sending_call(u64 nr) {
  return nr == __NR_write || nr == __NR_writev || nr == __NR_sendto || nr == __NR_sendmsg || nr == __NR_connect;
}

// The rest of a partly done transfer is a new call to the kernel, which SA_RESTART would restart. A poll before it ends
// with any handler, as the whole call would. This returns false if the call does not wait, or has a time-out, for then
// the kernel does not restart it either. `has_timeout` takes the number of a socket option.
template <typename Registers, typename HasTimeout>
bool rest_needs_poll(const Registers& call, long open_flags, const HasTimeout& has_timeout) {
  constexpr long kNonblocking = 04000;
  constexpr u64 kDontWait = 0x40;
  constexpr int kReceiveTimeout = 20;
  constexpr int kSendTimeout = 21;
  if (open_flags < 0 || (open_flags & kNonblocking) != 0) return false;
  if (call.rax != __NR_write && (call.r10 & kDontWait) != 0) return false;
  return !has_timeout(is_sending_call(call.rax) ? kSendTimeout : kReceiveTimeout);
}

// `regs` are about to issue the call. `wait` brings the time-out, and has none if its deadline is 0. `store` writes the
// frame to an address. If that fails, this returns false and leaves the registers alone.
template <typename Registers, typename Store>
bool poll_first(Registers* regs, WaitFrame wait, u64 wait_first, const Store& store) {
  constexpr std::int16_t kReadable = 1;
  constexpr std::int16_t kWritable = 4;
  wait.rip = regs->rip;
  wait.rax = regs->rax;
  wait.rdi = regs->rdi;
  wait.rsi = regs->rsi;
  wait.rdx = regs->rdx;
  wait.r10 = regs->r10;
  wait.r8 = regs->r8;
  wait.rsp = regs->rsp;
  wait.fd = static_cast<i32>(regs->rdi);
  wait.events = is_sending_call(regs->rax) ? kWritable : kReadable;
  const u64 at = wait_frame_at(regs->rsp);
  if (!store(at, wait)) return false;
  regs->rax = __NR_ppoll;
  regs->rdi = at + offsetof(WaitFrame, fd);
  regs->rsi = 1;
  regs->rdx = wait.deadline_ns != 0 ? at + offsetof(WaitFrame, seconds) : 0;
  regs->r10 = 0;
  regs->r8 = 8;
  regs->rsp = at;
  regs->rip = wait_first;
  return true;
}

}  // namespace omig
