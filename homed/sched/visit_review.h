// SPDX-License-Identifier: Apache-2.0
// What the scheduler learns from the counts that a host has left in a process' ledger at the end of a visit.
#pragma once

#include "homed/daemon.h"
#include "homed/process/ledger.h"
#include "lib/cluster/away_cost.h"

namespace omig {

// Returns a process' ledger without its first records.
std::vector<image::UsageRecord> ledger_after(const Daemon& d, pid_t pid, uid_t user, size_t records);
cluster::Calls calls_in(const image::VisitCounts& visit);
// The process has ended away. Its siblings are kept at home if it has lagged there.
void review_ended_visit(Daemon& d, pid_t pid, const cluster::Program* known, const image::VisitCounts& visit);
// Gives an ended run the rates of its last visit.
void note_visit(const image::VisitCounts& visit, double cpu_ms_before_moves, cluster::Program* run);
// The process has come home.
void count_waits(const Daemon& d, Process& p);

}  // namespace omig
