// SPDX-License-Identifier: Apache-2.0
// The parts of omig-bench that measure what the nodes spend. Each brings up labs of its own, and needs root.
#pragma once

#include "tests/bench/report.h"

namespace omig::test {

// The CPU time of a move of a small program, in starts of /bin/true.
void bench_move_cpu(const BenchOptions& options, Report& report);
// The round trips of such a move.
void bench_round_trips(const BenchOptions& options, Report& report);
// The memory and CPU time that sleeping guests take.
void bench_sleeping(const BenchOptions& options, Report& report);
// The CPU time of a node on which nothing runs.
void bench_idle(const BenchOptions& options, Report& report);
// Forwarded calls and page streams on io_uring, against plain system calls.
void bench_io_uring(const BenchOptions& options, Report& report);

}  // namespace omig::test
