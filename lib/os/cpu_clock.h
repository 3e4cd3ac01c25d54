// SPDX-License-Identifier: Apache-2.0
// The CPU clock of another process. It is a hundred times cheaper to read than /proc, and it stands still exactly as
// long as no thread of the process runs.
#pragma once

#include <sys/types.h>

#include <ctime>
#include <optional>

#include "lib/base/types.h"

namespace omig {

// These are the kernel's CPUCLOCK_PROF, CPUCLOCK_VIRT and CPUCLOCK_SCHED. The first two are sampled at its ticks.
enum class CpuClock : u8 { user_and_system, user, exact };

// Returns nothing if no process has this pid. That is also so for the id of any thread but a process' first.
inline std::optional<u64> process_cpu_ns(pid_t pid, CpuClock kind = CpuClock::exact) {
  // This is the id that clock_getcpuclockid(3) returns, without the system call by which it checks the pid.
  const auto clock = static_cast<clockid_t>(~static_cast<unsigned>(pid) << 3 | static_cast<unsigned>(kind));
  timespec used{};
  if (pid <= 0 || clock_gettime(clock, &used) != 0) return std::nullopt;
  return static_cast<u64>(used.tv_sec) * 1'000'000'000 + static_cast<u64>(used.tv_nsec);
}

}  // namespace omig
