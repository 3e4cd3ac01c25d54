// SPDX-License-Identifier: Apache-2.0
// Many programs load their input with a burst of calls, and then compute. Averages would keep them at home for minutes
// after that, so this finds the end of the burst. All its times are CPU time at home.
#pragma once

#include <optional>

#include "lib/cluster/away_cost.h"

namespace omig::cluster {

class PhaseDetector {
 public:
  struct Interval {
    Calls calls;
    double cpu_s = 0;
    double system_s = 0;  // This part has gone to system calls, of which most are not counted.

    Interval& operator+=(const Interval& more);
    // Returns by how many times its length it would have been longer away.
    double overhead() const;
  };

  void sample(const Interval& more, i64 now_ms, u64 rss_bytes = 0);
  // The process is back from a visit. Each after the first makes it wait twice as long before its next.
  void note_return();
  void forget_visits() { visits_ = 0; }

  // Returns its rates since the last burst, once that is long enough ago.
  std::optional<Calls> quiet_rates() const;
  // Returns true if a burst after this time has given way to far fewer calls.
  bool has_calmed_since(i64 time_ms) const;
  // The same for a burst that ended just before its first return, so that home has seen nothing of it.
  bool has_calmed_away() const;

 private:
  Interval window_, quiet_;
  std::optional<i64> burst_ms_;
  double burst_overhead_ = 0;
  double gap_s_ = 0;   // Bursts have lately been so far apart.
  double move_s_ = 0;  // A departure would take about so much CPU time.
  u32 visits_ = 0;
};

}  // namespace omig::cluster
