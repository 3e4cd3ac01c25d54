// SPDX-License-Identifier: Apache-2.0
// A program's threads open their links themselves, so its own Landlock rules can forbid a move, as those of xz 5.6 do.
// The rules cannot be seen from outside, and the target would take the blame for links that never come.
#pragma once

#include <sys/types.h>

#include "homed/host/ptrace/freeze.h"
#include "lib/base/error.h"

namespace omig::host {

// Fails if the frozen and captured process may not connect to this TCP port. No packet is sent.
Expected<> check_may_connect(pid_t pid, FrozenProcess& process, u64 gadget, u16 port);

}  // namespace omig::host
