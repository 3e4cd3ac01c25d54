// SPDX-License-Identifier: Apache-2.0
// What a guest adds to the account of its job (docs/internals/jobs.md). Any thread may use this class.
#pragma once

#include <chrono>
#include <mutex>
#include <string_view>
#include <vector>

#include "lib/image/usage.h"
#include "lib/monitor/job_usage.h"

namespace omig::host {

class Deputy;
class Guest;

class JobMeter {
 public:
  explicit JobMeter(Guest& guest) : guest_(guest) {}

  void count_move();
  // `may_block` says that the call might have waited as long at home, as a read of a pipe does.
  void count_wait(std::string_view call, u32 round_trips, std::chrono::nanoseconds waited, bool may_block);

  // `here` is what this kernel has counted for the process.
  monitor::JobUsage unreported(const image::CpuTime& here) const;
  // Returns the body of a wire::Account frame that reports it, which is empty if home has no place for reports.
  std::vector<u8> take_report(const image::CpuTime& here);
  void report_to(Deputy& deputy, const image::CpuTime& here);

 private:
  u64 used_us(const image::CpuTime& here) const;
  monitor::JobUsage with_cpu(u64 all_us) const;

  Guest& guest_;
  mutable std::mutex mutex_;  // Protects the following fields. No other lock is taken while it is held.
  monitor::JobUsage usage_;
  u64 reported_us_ = 0;
  std::chrono::nanoseconds round_trip_ = std::chrono::milliseconds(5);  // This is the shortest wait so far.
};

}  // namespace omig::host
