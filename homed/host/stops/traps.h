// SPDX-License-Identifier: Apache-2.0
// The stops by which the tracer steps in where the visited machine would answer a guest differently from its home.
#pragma once

#include <sys/user.h>

#include <csignal>

namespace omig::host {

class GuestThread;

// These return true if the stop was theirs. The thread then runs again, or its process is on its way home.
bool on_trapped_call(GuestThread& thread, user_regs_struct regs);
bool on_trapped_instruction(GuestThread& thread, const siginfo_t& info);

// No thread may be captured or run a signal handler while it is in the code of a vdso proxy, which exists only here.
void leave_vdso_proxy(GuestThread& thread);

}  // namespace omig::host
