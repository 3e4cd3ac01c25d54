// SPDX-License-Identifier: Apache-2.0
// After a stop, the kernel continues poll, a relative sleep and a timed futex wait by restart_syscall. A further stop
// shows only that number, but another node can continue the thread only by the original call.
#pragma once

#include <sys/types.h>
#include <sys/user.h>

#include "lib/base/types.h"

namespace omig::host {

// Returns the number of the call that the stop has interrupted, or that of restart_syscall if nothing shows it.
u64 interrupted_call(pid_t pid, const user_regs_struct& stop);

}  // namespace omig::host
