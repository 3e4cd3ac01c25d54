// SPDX-License-Identifier: Apache-2.0
#include "homed/host/ptrace/home_batch.h"

#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include "homed/host/ptrace/proc.h"

namespace omig::host {

std::optional<HomeBatch> HomeBatch::of(pid_t pid, const EngineHead& head, u64 blocked) {
  if ((head.abilities & wire::kAbleToBatchAtHome) == 0) return std::nullopt;
  const std::optional<SignalMasks> masks = read_masks(Fd(open_status(pid, pid)).get());
  const u64 unused = masks ? unwanted_signals(*masks) & ~blocked : 0;
  for (const int signal : {SIGURG, SIGWINCH})
    if ((unused >> (signal - 1) & 1) != 0) return HomeBatch(pid, head.home_batch, signal);
  return std::nullopt;
}

// A SIGSTOP is passed on, and takes effect when the process is released.
bool HomeBatch::run_until_signal() const {
  for (long passed = 0; ptrace(PTRACE_CONT, pid_, 0, passed) == 0;) {
    const int status = wait_stop(pid_);
    if (status < 0) break;
    if (status >> 8 == signal_) return true;
    passed = status >> 16 == 0 ? WSTOPSIG(status) : 0;
  }
  return false;
}

std::optional<std::vector<long>> HomeBatch::run(std::span<const InjectedCall> calls, u64 frame, u64 at) const {
  const u64 bytes = bytes_for(calls.size());
  std::vector<BatchOp> ops;
  for (const auto& [nr, a] : calls) ops.push_back(op(nr, a[0], a[1], a[2], a[3], a[4], a[5]));
  // The set of signals lies in the call's unused sixth argument.
  const u64 set_at = at + bytes - sizeof(BatchOp) + offsetof(BatchOp, args[5]);
  ops.push_back(op(SYS_rt_sigprocmask, SIG_UNBLOCK, set_at, 0, sizeof(u64), 0, 1ULL << (signal_ - 1)));
  user_regs_struct regs{};
  if (!get_registers(pid_, &regs) || !write_memory(pid_, at, ops.data(), bytes) || tgkill(pid_, pid_, signal_) != 0)
    return std::nullopt;
  regs.rip = entry_;
  regs.orig_rax = ~0ULL;
  regs.rbx = at;
  regs.rbp = ops.size();
  regs.rsp = frame + sizeof(u64);
  regs.eflags &= ~0x100ULL;  // The program may be stepping through itself.
  std::vector<long> results(calls.size(), -ESRCH);
  if (set_registers(pid_, regs) && set_mask(pid_, ~0ULL) && run_until_signal() &&
      read_memory(pid_, at, ops.data(), bytes))
    std::ranges::transform(std::span(ops).first(calls.size()), results.begin(), &BatchOp::ret);
  return results;
}

}  // namespace omig::host
