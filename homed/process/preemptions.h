// SPDX-License-Identifier: Apache-2.0
// A client that shares a CPU with its server is preempted by each message that it sends, and then finds the answer
// waiting. It never sleeps, and /proc/PID/io does not count calls on sockets, so only the preemptions show its waits.
#pragma once

#include <utility>

#include "homed/process/streams.h"
#include "lib/os/proc.h"

namespace omig {

class ClientPreemptions {
 public:
  // `status` is the text of /proc/PID/status.
  void sample(pid_t pid, const std::string& status, u64 cpu_ms) {
    constexpr u64 kLeastCpu_ms = 20;
    constexpr double kOfTimeSlices_per_s = 2'000;
    if (cpu_ms < cpu_ms_ + kLeastCpu_ms) return;
    const auto count = static_cast<double>(leading_integer<u64>(status_field(status, "nonvoluntary_ctxt_switches")));
    const double cpu_s = static_cast<double>(cpu_ms - std::exchange(cpu_ms_, cpu_ms)) / 1000;
    const double excess = (count - std::exchange(count_, count)) / cpu_s - kOfTimeSlices_per_s;
    per_cpu_s_ = excess > 0 && has_own_socket(pid) ? excess : 0;
  }

  double per_cpu_s() const { return per_cpu_s_; }

 private:
  u64 cpu_ms_ = 0;
  double count_ = 0, per_cpu_s_ = 0;
};

}  // namespace omig
