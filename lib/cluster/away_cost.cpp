// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/away_cost.h"

#include <algorithm>
#include <utility>

#include "lib/cluster/short_runs.h"

namespace omig::cluster {
namespace {

constexpr double kAlwaysTolerable = 2;  // Below this, the estimates are too rough to overrule the sum.

double slowdown_in_queue(const NodeLoad& home, const NodeLoad& away) {
  return std::max(1.0, (home.load() + 1) / home.cpus) / home.speed / slowness(1, away.cpus, away.speed);
}

// What serving takes of home's CPU is lost to the queue there, so only the rest of the work is a gain.
double excess_s(const Calls& calls, double work_s, double wait_s, double tolerable) {
  return work_s + calls.delay_s(wait_s) - tolerable * (work_s - calls.serving_s());
}

}  // namespace

double two_moves_s(u64 bytes) {
  constexpr double kTwoSmallMoves_s = 0.2;
  return kTwoSmallMoves_s + 2 * sending_ms(bytes) / 1000;
}

double Calls::serving_s() const {
  constexpr double kServedWait_s = 80e-6, kServedByte_s = 1.5e-9;
  return waits * kServedWait_s + bytes * kServedByte_s;
}

Calls calls_foreseen(double transfers, double bytes, bool all_wait, double share_to_disk) {
  constexpr double kSmallestOfFileBytes = 512;
  constexpr double kWaitsPerMessage = 2;  // A poll or a lock mostly goes with it.
  if (all_wait) return {.waits = transfers, .bytes = bytes};
  const double messages = std::max(0.0, transfers * (1 - share_to_disk) - bytes / kSmallestOfFileBytes);
  return {kWaitsPerMessage * messages, transfers - messages, bytes};
}

// A large message makes its writer and its reader sleep for each pipeful. Away they wait only once for each call.
double waits_of_sleeps(double sleeps, double transfers, double bytes) {
  constexpr double kPipeBytes = 64 << 10;
  const double in_large_messages = std::min(sleeps, bytes / kPipeBytes);
  return kWaitsPerSleep * (sleeps - in_large_messages) + std::min(in_large_messages, transfers);
}

// A process that is about as fast in both places adds little to the job, and its calls are only estimated.
double tolerable_slowdown(const NodeLoad& home, const NodeLoad& away) {
  constexpr double kMargin = 0.7;
  constexpr double kHalfSpeedWithServing = 2.5;  // The margin must not keep that from beating a third of a CPU.
  const double in_queue = slowdown_in_queue(home, away);
  return std::max({kAlwaysTolerable, kMargin * in_queue, std::min(in_queue, kHalfSpeedWithServing)});
}

double tolerable_guest_slowdown(NodeLoad home, u32 absent, const NodeLoad& away) {
  home.runnable += std::max(absent, 1U) - 1;
  return std::max(kAlwaysTolerable, slowdown_in_queue(home, away));
}

bool belongs_at_home(const Calls& rates, double wait_s, double tolerable) {
  return excess_s(rates, 1, wait_s, tolerable) > 0;
}

void Lag::sample(const Totals& since_arrival, double wait_s, double tolerable) {
  constexpr double kForgivenShare = 0.1;  // A program that mostly sleeps loses nothing by a call now and then.
  constexpr double kMostOfBusyHome = 4;   // Longer waits are taken to be calls that block.
  const Totals& now = since_arrival;
  const Totals then = std::exchange(before_, now);
  const auto growth = [](double from, double to) { return std::max(0.0, to - from); };
  const Calls more{growth(then.calls.waits, now.calls.waits), growth(then.calls.local, now.calls.local),
                   growth(then.calls.bytes, now.calls.bytes)};
  const double measured_s = growth(then.waited_s, now.waited_s) / std::max(more.waits, 1.0);
  lag_s_ += excess_s(more, growth(then.work_s, now.work_s), std::clamp(measured_s, wait_s, kMostOfBusyHome * wait_s),
                     tolerable);
  lag_s_ = std::max(0.0, lag_s_ - kForgivenShare * growth(then.elapsed_s, now.elapsed_s));
}

void Lag::limit(u64 rss_bytes) { lag_s_ = std::min(lag_s_, 4 * two_moves_s(rss_bytes)); }

bool Lag::is_worth_a_return(u64 rss_bytes) const { return lag_s_ > two_moves_s(rss_bytes); }

}  // namespace omig::cluster
