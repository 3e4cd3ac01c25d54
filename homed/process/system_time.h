// SPDX-License-Identifier: Apache-2.0
// Tells a short program that works on files, as rm, cp and git do, from one that computes. Nothing at home counts most
// of its calls, and by the time that a visit has counted them, the move has cost more than the program's whole run.
#pragma once

#include <algorithm>

#include "lib/os/cpu_clock.h"
#include "lib/os/proc.h"

namespace omig {

struct SystemTime {
  double cpu_ms = 0;
  double share = 0;  // System calls have taken so much of that.

  // The kernel samples these times at its ticks, so a young process must show very little.
  bool may_be_high() const { return share >= (cpu_ms < 40 ? 0.15 : kHighShare); }
  // Whether a host answers a call or forwards it, that takes about ten times as long as at home.
  double calls_per_s() const {
    constexpr double kCall_s = 3e-6;
    return share >= kHighShare && cpu_ms >= 20 ? share / kCall_s : 0;
  }

  static constexpr double kHighShare = 0.3;
};

inline double system_ms_of(pid_t pid) {
  const u64 user_ns = process_cpu_ns(pid, CpuClock::user).value_or(0);
  return static_cast<double>(std::max(process_cpu_ns(pid, CpuClock::user_and_system).value_or(0), user_ns) - user_ns) /
         1e6;
}

// The share is 0 for a process that has run long enough to be worth a trial. So it is for a large one, whose system
// time may be that of clearing huge pages.
inline SystemTime system_time_of(pid_t pid) {
  constexpr double kWorthATrial_ms = 2'000, kFault_ms = 0.003;
  constexpr u64 kLargeBytes = 32 << 20;
  const double cpu_ms = static_cast<double>(process_cpu_ns(pid, CpuClock::user_and_system).value_or(0)) / 1e6;
  if (cpu_ms == 0 || cpu_ms > kWorthATrial_ms) return {cpu_ms};
  const double system_ms = system_ms_of(pid);
  if (!SystemTime{cpu_ms, system_ms / cpu_ms}.may_be_high()) return {cpu_ms};
  const std::optional<ProcStat> stat = read_raw_stat(pid);
  if (!stat || stat->rss_bytes > kLargeBytes) return {cpu_ms};
  return {cpu_ms, std::max(system_ms - static_cast<double>(stat->minor_faults) * kFault_ms, 0.0) / cpu_ms};
}

}  // namespace omig
