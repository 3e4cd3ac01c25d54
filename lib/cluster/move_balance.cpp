// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/move_balance.h"

#include <algorithm>

namespace omig::cluster {
namespace {

constexpr double kToleratedLossMs = 200;

}  // namespace

// Losses are forgiven at a steady rate, which is thus the share of a CPU that further trials may waste.
double MoveBalance::Account::gain_at(i64 now_ms) const {
  constexpr double kForgivenShare = 0.01;
  return gain_ms >= 0 ? gain_ms : std::min(0.0, gain_ms + kForgivenShare * static_cast<double>(now_ms - settled_ms));
}

void MoveBalance::settle(const std::string& program, const Run& run, i64 now_ms) {
  constexpr size_t kMostPrograms = 256;
  constexpr double kLongestRunMs = 3'000, kMostMs = 1'500;
  const double gain_ms = run.away_ms - run.cost_ms;
  if (run.cost_ms == 0 || (gain_ms < 0 && run.all_ms > kLongestRunMs)) return;  // A long one backs off by itself.
  if (accounts_.size() >= kMostPrograms && !accounts_.contains(program))
    accounts_.erase(std::ranges::min_element(accounts_, {}, [](const auto& each) { return each.second.settled_ms; }));
  Account& account = accounts_[program];
  // One run alone may just have been moved too late.
  account.gain_ms = std::clamp(account.gain_at(now_ms) + std::max(gain_ms, -kToleratedLossMs), -kMostMs, kMostMs);
  account.settled_ms = now_ms;
  if (gain_ms < 0) account.losing_run_ms = run.all_ms;
}

// A process that lasts much longer than those runs may be an interpreter with another script.
bool MoveBalance::forbids(const std::string& program, double cpu_ms, i64 now_ms) const {
  const auto found = accounts_.find(program);
  return found != accounts_.end() && found->second.gain_at(now_ms) < -kToleratedLossMs &&
         cpu_ms < 2 * found->second.losing_run_ms;
}

}  // namespace omig::cluster
