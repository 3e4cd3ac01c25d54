// SPDX-License-Identifier: Apache-2.0
// Tells hosts what has happened at home to the processes that are their guests.
#pragma once

#include "homed/daemon.h"

namespace omig {

// Sees that the host of an away process knows that it was stopped at home, if it still is.
awaitable<void> tell_stop(Daemon& d, pid_t pid, HostAddress host);
awaitable<void> tell_go_on(Daemon& d, pid_t pid, HostAddress host);
// Sees that the hosts of processes that have ended do not wait for their deputies to come back.
void tell_ends(Daemon& d, const std::vector<Process>& ended);
awaitable<void> tell_scheduling(Daemon& d, pid_t pid, HostAddress host, std::map<pid_t, Scheduling> threads);
awaitable<void> tell_limits(Daemon& d, pid_t pid, HostAddress host, UsageLimits limits);
awaitable<void> tell_directed(Daemon& d, pid_t pid, HostAddress host, DirectedSignals pending);

}  // namespace omig
