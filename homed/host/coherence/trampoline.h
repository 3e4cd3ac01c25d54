// SPDX-License-Identifier: Apache-2.0
// A page in the guest where a stopped thread executes one instruction on a copy of its operand. Only the tracer may
// call these functions, and it waits for the thread, so one page serves all threads.
#pragma once

#include "homed/host/ptrace/trace.h"
#include "homed/host/shared/instruction.h"

namespace omig::host {

class GuestThread;

// The thread stands at the fault of `instruction`, with the registers `regs`. Returns them as they are behind it, and
// leaves what it has stored in `operand`. Returns nothing if it raises a signal of its own, or the thread has died. The
// caller must set the thread's general registers in either case.
std::optional<user_regs_struct> execute_on_copy(GuestThread& thread, const Instruction& instruction,
                                                const user_regs_struct& regs, u64 fault, std::span<u8> operand);

// A fault whose signal is blocked or ignored unblocks it and resets its action (force_sig_info_to_task in
// kernel/signal.c). This undoes both for a SIGBUS that the program is not to see. Returns true if other threads may
// have missed the program's handler meanwhile.
bool undo_forced_sigbus(GuestThread& thread, const user_regs_struct& regs);

// Has a thread that is stopped behind a system call make another in the guest's own kernel, and returns its result.
long execute_behind_call(GuestThread& thread, long nr, const std::array<u64, 6>& arguments);
// The same for one that is stopped at a fault.
long execute_at_fault(GuestThread& thread, long nr, const std::array<u64, 6>& arguments);

}  // namespace omig::host
