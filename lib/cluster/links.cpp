// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/links.h"

#include <algorithm>

namespace omig::cluster {

namespace {

// Besides the round trip: trap, message, deputy, answer (tools/dev bench: a forwarded getppid on one machine).
constexpr double kCallWork_s = 150e-6;
constexpr double kUsualRoundTrip_s = 50e-6;
constexpr u64 kTelling_bytes = 16 << 20;
constexpr double kNewest = 0.3;  // weight of the newest measurement
constexpr i64 kRateHolds_ms = 300'000;

}  // namespace

void Links::round_trip(u32 node, double seconds) {
  if (seconds > 0) known_[node].rtt_s = seconds;
}

void Links::carried(u32 node, u64 bytes, double seconds, i64 now_ms) {
  if (bytes < kTelling_bytes || seconds <= 0) return;
  Link& link = known_[node];
  const double now = static_cast<double>(bytes) / seconds;
  link.bytes_per_s = link.bytes_per_s == 0 ? now : link.bytes_per_s + kNewest * (now - link.bytes_per_s);
  link.carried_ms = now_ms;
  forget_old(now_ms);
}

void Links::forget_old(i64 now_ms) {
  fastest_bytes_per_s_ = 0;
  for (auto& [node, link] : known_) {
    if (now_ms - link.carried_ms > kRateHolds_ms) link.bytes_per_s = 0;
    fastest_bytes_per_s_ = std::max(fastest_bytes_per_s_, link.bytes_per_s);
  }
}

const Link* Links::find(u32 node) const {
  const auto it = known_.find(node);
  return it == known_.end() ? nullptr : &it->second;
}

double Links::call_s(u32 node) const {
  const Link* link = find(node);
  return kCallWork_s + (link != nullptr && link->rtt_s > 0 ? link->rtt_s : kUsualRoundTrip_s * (1 + 3 * gateways_));
}

double Links::quickest_move_s(double bytes) const {
  return fastest_bytes_per_s_ > 0 ? bytes / fastest_bytes_per_s_ : 0;
}

double Links::move_s(u32 node, double bytes) const {
  const Link* link = find(node);
  if (link == nullptr) return 0;
  // Not measured yet: what takes long to answer is no cable.
  // A busy node answers late too, so the guess falls gradually from the rate of a gigabit link.
  constexpr double kFar_s = 1e-3, kNearBytes_per_s = 100e6, kMostTimesSlower = 10;
  const double far = link->rtt_s / kFar_s;
  if (link->bytes_per_s <= 0) return far > 1 ? bytes / kNearBytes_per_s * std::min(far, kMostTimesSlower) : 0;
  return bytes / link->bytes_per_s;
}

}  // namespace omig::cluster
