// SPDX-License-Identifier: Apache-2.0
// An instruction that touches remote memory raises SIGBUS, because the guest maps an empty file there. The host takes
// that signal away and has the access made at home. Only the tracer may call these functions.
#pragma once

#include <csignal>

namespace omig::host {

class GuestThread;

// Returns true if the signal at which the thread has stopped is such a fault. The thread is then taken care of.
bool take_access_fault(GuestThread& thread, const siginfo_t& info);

// A freeze can overtake the signal, which must not travel with the thread.
bool has_pending_access_fault(const GuestThread& thread);

}  // namespace omig::host
