// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/load.h"

#include <algorithm>
#include <cmath>

namespace omig::cluster {

namespace {
constexpr double kMemory_ms = 1200;  // how long the meter remembers
constexpr double kSnapBelow = 0.3;   // this far below a whole number is still that number
}  // namespace

void DemandMeter::sample(double runnable_threads, i64 elapsed_ms) {
  if (samples_++ == 0) {
    level_ = runnable_threads;
    return;
  }
  const double keep = std::exp(-static_cast<double>(std::max<i64>(elapsed_ms, 0)) / kMemory_ms);
  level_ = keep * level_ + (1 - keep) * runnable_threads;
}

double DemandMeter::demand() const {
  const double above = std::ceil(level_);
  if (above - level_ <= kSnapBelow) return above;
  return level_ < 0.02 ? 0 : level_;
}

// On a full node the others' threads get no more of a CPU than the known ones do.
double share_of_demand(double utilisation, double known_cpus, double wanted_cpus) {
  constexpr double kFull = 0.9, kLeastShare = 0.4;  // The known threads may have a low priority.
  return utilisation >= kFull && known_cpus < wanted_cpus ? std::max(known_cpus / wanted_cpus, kLeastShare) : 1;
}

void OtherWork::sample(double used_cpus, double known_cpus, double cpus, double known_threads) {
  double one_gets = std::min(1.0, cpus);  // of a node that is a part of a CPU a thread cannot use more
  if (known_threads >= 1) one_gets *= share_of_demand(used_cpus / cpus, known_cpus, known_threads * one_gets);
  last_[next_++ % last_.size()] = std::max(0.0, used_cpus - known_cpus) / one_gets;
}

double OtherWork::threads() const {
  std::array<double, 5> sorted = last_;
  std::ranges::sort(sorted);
  return std::floor(sorted[sorted.size() / 2] + kSnapBelow);
}

void Serving::sample(double cpus) {
  constexpr double kNewest = 0.5;
  recent_ += kNewest * (cpus - recent_);
  last_[next_++ % last_.size()] = cpus;
}

double Serving::expected_for(double life_ms) const {
  constexpr double kBurst_ms = 2'000;
  return lasting() + (recent_ - lasting()) * kBurst_ms / std::max(life_ms, kBurst_ms);
}

double Serving::lasting() const { return std::ranges::min(last_); }

void LoadAverage::sample(double runnable, double cpus, double speed) {
  const double now = 100 * runnable / (cpus * speed);
  own_ = now > own_ ? (5 * own_ + 3 * now) / 8 : now;
  told_ = now < told_ ? (7 * told_ + now) / 8 : now;
}

double slowness(double n, double cpus, double speed) { return n * std::max(1.0, n / cpus) / speed; }

double cost_of_adding(double n, double w, double cpus, double speed) {
  return slowness(n + w, cpus, speed) - slowness(n, cpus, speed);
}

double relief_of_removing(double n, double w, double cpus, double speed) {
  return slowness(n, cpus, speed) - slowness(std::max(0.0, n - w), cpus, speed);
}

}  // namespace omig::cluster
