// SPDX-License-Identifier: Apache-2.0
// Folds what /proc says of one process into its demand, its rates and the signs by which the scheduler judges it.
#pragma once

#include "homed/process/processes.h"

namespace omig {

inline constexpr u64 kYoung_ms = 3'000;

u64 ticks_to_ms(u64 ticks);
u64 age_ms_of(u64 start_ticks);
void note_asleep(Process& p, i64 now_ms);

// `io` is the text of its /proc/PID/io.
void take_sample(Process& p, const ProcStat& stat, const Answer& io, const cluster::DecaySettings& decay, i64 now_ms);
// Records what a sample would find of a process that has not run since the last one.
void sample_idle(Process& p, const cluster::DecaySettings& decay, i64 now_ms);

}  // namespace omig
