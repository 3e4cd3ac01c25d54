// SPDX-License-Identifier: Apache-2.0
// What the tracer does in the stops of a guest's thread. Each is continued at once, unless the guest is being frozen:
// then it is the freeze. At a signal's delivery the exact siginfo and the right restart are put in place (signals.md
// R0, R7).
#pragma once

#include "homed/host/process/guest_thread.h"

namespace omig::host {

// PTRACE_EVENT_STOP: the guard after an interrupted call, a freeze, or a group stop.
void on_event_stop(GuestThread& thread, int signal);
void on_syscall_stop(GuestThread& thread);
void on_signal_stop(GuestThread& thread, int signal);
// The seccomp stop before rt_sigtimedwait, which takes signals without any stop (signals.md fact 4).
void on_sigtimedwait(GuestThread& thread, const user_regs_struct& regs);

}  // namespace omig::host
