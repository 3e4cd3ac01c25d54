// SPDX-License-Identifier: Apache-2.0
// A program's Landlock rules can forbid its threads both to connect and to ask homed for that, and so forbid a move.
// The rules cannot be seen from outside, and the target would take the blame for links that never come.
#pragma once

#include <sys/types.h>

#include "homed/host/ptrace/freeze.h"
#include "lib/base/error.h"

namespace omig::host {

// Fails if the frozen and captured process can get no connection to this TCP port. No packet is sent.
Expected<> check_may_connect(pid_t pid, FrozenProcess& process, const EngineHead& head, u16 port,
                             const std::string& state_dir);

}  // namespace omig::host
