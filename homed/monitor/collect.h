// SPDX-License-Identifier: Apache-2.0
// The metrics that are read off the daemon's state. docs/reference/metrics.md lists all of them.
#pragma once

#include "homed/daemon.h"
#include "homed/monitor/network.h"
#include "lib/monitor/metrics.h"
#include "lib/monitor/roster.h"

namespace omig::monitor {

void add_node_metrics(Metrics& metrics, Daemon& d, NetworkMeter& network);
void add_guest_metrics(Metrics& metrics, Daemon& d);
void add_peer_metrics(Metrics& metrics, const Daemon& d, const Roster& roster);

}  // namespace omig::monitor
