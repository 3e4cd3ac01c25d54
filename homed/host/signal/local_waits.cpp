// SPDX-License-Identifier: Apache-2.0
#include "homed/host/signal/local_waits.h"

#include <sys/syscall.h>

#include "homed/host/process/guest.h"
#include "homed/host/ptrace/trace.h"
#include "lib/base/clocks.h"

namespace omig::host {
namespace {

constexpr u64 kSecondNs = 1'000'000'000;
constexpr u64 kRests = kWorkData + kWorkDataBytes;  // Each slot has a timespec here.
static_assert(kRests + slot_at(kMaxThreads) * sizeof(timespec) < kWorkStackTop - 0x10000);

bool is_local(u64 nr) { return nr == SYS_futex || nr == SYS_rt_sigtimedwait; }

bool point_to_rest(GuestThread& thread) {
  user_regs_struct regs{};
  if (thread.restart.wait_deadline_ns == 0 || !get_registers(thread.tid, &regs)) return false;
  const std::array<u64, 4> call{regs.rax, regs.rdi, regs.rsi, regs.rdx};
  const auto wait = timed_wait(regs.rax, arguments_of(regs).data());
  const bool is_about_to = static_cast<long>(regs.orig_rax) < 0 && call == thread.restart.wait_call;
  if (!is_about_to || !wait || !is_local(regs.rax)) return false;
  return replace_wait_argument(thread, regs, wait->argument, time_left(thread.restart.wait_deadline_ns));
}

}  // namespace

bool replace_wait_argument(GuestThread& thread, user_regs_struct regs, u32 argument, const timespec& time) {
  const u64 at = kRests + thread.slot * sizeof time;
  if (!write_memory(thread.tid, at, &time, sizeof time)) return false;
  thread.trace.rest_pointer = {argument, std::exchange(argument_of(regs, argument), at)};
  return set_registers(thread.tid, regs);
}

timespec time_left(u64 deadline_ns) {
  const u64 left = deadline_ns - std::min(deadline_ns, monotonic_ns());
  return {static_cast<time_t>(left / kSecondNs), static_cast<long>(left % kSecondNs)};
}

void probe_local_wait(GuestThread& thread) {
  std::optional<SleepProbe>& probe = thread.trace.probe;
  probe.reset();
  if (!thread.call.view().in_call && !thread.trace.frozen && thread.restart.wait_deadline_ns == 0)
    probe = probe_sleep(thread.guest->pid, thread.tid);
  if (probe && !is_local(probe->nr)) probe.reset();
}

void note_local_wait(GuestThread& thread, const user_regs_struct& stop) {
  const long result = static_cast<long>(stop.rax);
  const std::optional<SleepProbe>& probe = thread.trace.probe;
  if (!probe || (result != kRestartBlock && result != -EINTR)) return;
  const u64 deadline = sleep_deadline_ns(*probe, thread.guest->pid, thread.tid, stop, monotonic_ns());
  if (deadline == 0) return;
  thread.restart.wait_deadline_ns = deadline;
  thread.restart.wait_call = {probe->nr, stop.rdi, stop.rsi, stop.rdx};
}

void resume_with_rest_of_wait(GuestThread& thread) {
  if (!point_to_rest(thread) || !thread.resume_to_syscall_stop()) thread.resume();
}

void forget_stopped_wait(GuestThread& thread) {
  user_regs_struct regs{};
  if (thread.restart.wait_deadline_ns != 0 && get_registers(thread.tid, &regs) && is_local(regs.orig_rax))
    thread.restart.wait_deadline_ns = 0;
}

void restore_wait_argument(GuestThread& thread) {
  user_regs_struct regs{};
  if (!thread.trace.rest_pointer || !get_registers(thread.tid, &regs)) return;
  argument_of(regs, thread.trace.rest_pointer->argument) = thread.trace.rest_pointer->original;
  thread.trace.rest_pointer.reset();
  const long result = static_cast<long>(regs.rax);
  const bool is_over = static_cast<long>(regs.orig_rax) >= 0 && result > kRestartSys && result != -EINTR;
  if (is_over) thread.restart.wait_deadline_ns = 0;
  set_registers(thread.tid, regs);
}

}  // namespace omig::host
