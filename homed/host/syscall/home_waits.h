// SPDX-License-Identifier: Apache-2.0
// Waits for a relative time that home executes and that a freeze or a signal has cut (timed_wait.h). When such a call
// is issued again, its message is changed to say the rest only.
#pragma once

#include "homed/host/syscall/request.h"

namespace omig::host {

// The call has been cut short. This works out when it would have ended by itself.
void remember_wait(const Request& request, const wire::Reply& reply, bool by_freeze);
// Puts the rest of a wait into the call that is about to be sent. If the time-out is a file's own, which no call can
// change, this returns when it is over, and the caller must end the call then. Otherwise it returns 0.
u64 shorten_wait(const Request& request, syscalls::Prepared* call);
// Returns what a call returns when its file's own time-out is over.
i64 result_of_timeout(const Request& request);

}  // namespace omig::host
