// SPDX-License-Identifier: Apache-2.0
// Waits for a relative time in the guest's own kernel (futex, sigtimedwait) that a freeze has cut (timed_wait.h). When
// such a call is issued again, its register points to the rest of the time. Only the tracer may call these.
#pragma once

#include "homed/host/process/guest_thread.h"

namespace omig::host {

// Returns the time until then on CLOCK_MONOTONIC, or zero.
timespec time_left(u64 deadline_ns);

// Before a freeze interrupts the thread: finds out for how long it has waited.
void probe_local_wait(GuestThread& thread);
// After the freeze, with the registers of the stop: works out the deadline.
void note_local_wait(GuestThread& thread, const user_regs_struct& stop);
// Lets a stopped thread go on. If its registers issue such a wait again, it waits for the rest only.
void resume_with_rest_of_wait(GuestThread& thread);
// Makes an argument of the call in `regs` point to this time until the next stop, and sets the registers.
bool replace_wait_argument(GuestThread& thread, user_regs_struct regs, u32 argument, const timespec& time);
// In a group stop: the guest's kernel ends or continues such a wait by itself, and no stop will tell of its end.
void forget_stopped_wait(GuestThread& thread);
// In any stop: gives the program its own pointer back.
void restore_wait_argument(GuestThread& thread);

}  // namespace omig::host
