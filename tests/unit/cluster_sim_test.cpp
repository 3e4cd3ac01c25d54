// SPDX-License-Identifier: Apache-2.0
// A few seconds of simulated clusters that fail when the policy gets worse. The limits leave the worst of twenty seeds
// room (its excess over the bound was at most three quarters of what is allowed), and are far from what the other
// policies reach on the same work.
#include <gtest/gtest.h>

#include "lib/sim/rumour.h"
#include "lib/sim/table.h"

namespace omig::sim {
namespace {

using cluster::kOmig;
using cluster::policy_named;

Scenario scenario(u32 nodes, double load, u64 seed) {
  Scenario s;
  s.nodes = nodes;
  s.load = load;
  s.time_s = 150;
  s.warm_s = 30;
  s.seed = seed;
  return s;
}

class Seeds : public testing::TestWithParam<u64> {};
INSTANTIATE_TEST_SUITE_P(Simulation, Seeds, testing::Values(1, 7, 42));

TEST_P(Seeds, NearThePooledBound) {
  EXPECT_LT(measure(scenario(32, 0.6, GetParam()), kOmig).mean, 1.03);
  EXPECT_LT(measure(scenario(32, 0.8, GetParam()), kOmig).mean, 1.08);
  EXPECT_LT(measure(scenario(128, 0.95, GetParam()), kOmig).mean, 1.2);
}

TEST_P(Seeds, FarBetterThanOpenMosix) {
  const Scenario s = scenario(32, 0.8, GetParam());
  const std::vector<Work> trace = draw(s);
  const auto bound = pooled_slowdowns(s, trace);
  const double ours = measure(s, kOmig, trace, bound).mean - 1;
  EXPECT_LT(ours, 0.25 * (measure(s, *policy_named("openmosix-start"), trace, bound).mean - 1));
  EXPECT_LT(ours, 0.25 * (measure(s, *policy_named("opportunity"), trace, bound).mean - 1));
}

TEST_P(Seeds, FastCpusAreUsedFirst) {
  Scenario s = scenario(32, 0.6, GetParam());
  s.mixed = true;
  EXPECT_LT(measure(s, kOmig).mean, 1.28);
}

TEST_P(Seeds, UsheringAloneCopesWithLittleMemoryAtModerateLoad) {
  Scenario s = scenario(32, 0.6, GetParam());
  s.tight = true;
  const Measured ours = measure(s, kOmig);
  EXPECT_FALSE(ours.diverged);
  EXPECT_LT(ours.mean, 1.1);
}

TEST_P(Seeds, LittleMemoryDoesNotBringItDownWithHold) {
  Scenario s = scenario(32, 0.7, GetParam());
  s.tight = s.hold = s.notes = true;
  const Measured ours = measure(s, kOmig);
  EXPECT_FALSE(ours.diverged);
  EXPECT_LT(ours.mean, 1.12);
  EXPECT_TRUE(measure(s, *policy_named("openmosix-start")).diverged) << "the scenario is too easy to show anything";
}

TEST_P(Seeds, EverythingOnOneNodeSpreadsAsFastAsTheNetworkCarriesIt) {
  Scenario s = scenario(32, 1, GetParam());
  s.all_on_one = true;
  const auto trace = draw(s);
  double network_s = 0;
  for (const Work& w : trace) network_s += static_cast<double>(w.bytes) / kLinkBytes_per_s + kMoveFixed_s;
  const Outcome outcome = simulate(s, kOmig, trace);
  EXPECT_LT(outcome.even_s, 1.2 * network_s + 5);
  EXPECT_LT(outcome.counts.moves, 1.6 * static_cast<double>(trace.size())) << "few need to move twice";
}

TEST_P(Seeds, SpreadingEndsWhereEveryoneHasACpu) {
  Scenario s = scenario(16, 0.8, GetParam());
  s.all_on_one = true;
  EXPECT_LT(simulate(s, kOmig, draw(s)).even_s, 60);  // fewer processes than CPUs: even in number is not asked for
}

TEST_P(Seeds, LossFailuresAndForkTreesAreSurvived) {
  Scenario s = scenario(32, 0.7, GetParam());
  s.loss = 0.05;
  s.failures_per_h = 4;
  s.trees = 0.5;
  const auto trace = draw(s);
  const Outcome outcome = simulate(s, kOmig, trace);
  EXPECT_FALSE(outcome.diverged);
  EXPECT_GT(outcome.counts.lost_messages, 0u);
  EXPECT_GT(outcome.counts.lost_processes, 0u);
  u64 without = 0;
  for (const double slowdown : outcome.slowdowns) without += slowdown == 0;
  EXPECT_EQ(without, outcome.counts.lost_processes) << "every process ends, or is lost with a node";
  EXPECT_LT(measure(s, kOmig, trace, pooled_slowdowns(s, trace)).mean, 1.2);
}

TEST(Simulation, ASeedReplaysExactly) {
  const Scenario s = scenario(16, 0.9, 5);
  const auto trace = draw(s);
  EXPECT_EQ(simulate(s, kOmig, trace).slowdowns, simulate(s, kOmig, trace).slowdowns);
}

TEST(Simulation, WhatANodeSendsDoesNotGrowWithTheCluster) {
  const Measured small = measure(scenario(64, 0.8, 3), kOmig);
  Scenario s = scenario(1'024, 0.8, 3);
  s.time_s = 25;
  s.warm_s = 10;
  const Measured large = measure(s, kOmig);
  EXPECT_LT(large.messages_per_s, 1.6 * small.messages_per_s);
  EXPECT_EQ(large.gossip_per_s, 1);
  EXPECT_LT(large.mean, 1.1);
}

TEST(Simulation, YoungFirstServesTheShortAtAPriceForTheLong) {
  double brief = 0, lengthy = 0;
  for (u64 seed = 1; seed <= 4; ++seed) {
    const Scenario s = scenario(16, 0.95, seed);
    const auto trace = draw(s);
    const auto bound = pooled_slowdowns(s, trace);
    const Measured plain = measure(s, kOmig, trace, bound),
                   young = measure(s, *policy_named("omig-young"), trace, bound);
    brief += young.short_mean - plain.short_mean;
    lengthy += young.long_mean - plain.long_mean;
  }
  EXPECT_LT(brief, -0.1);
  EXPECT_GT(lengthy, 0);
}

TEST(Bound, SharesEquallyOnTheFastestCpus) {
  Scenario s;
  s.nodes = 1;
  std::vector<Work> trace;
  for (int i = 0; i < 8; ++i) trace.push_back({.at_s = 1, .home = 1, .demand_s = 2});
  for (const double slowdown : pooled_slowdowns(s, trace)) EXPECT_NEAR(slowdown, 2, 1e-9);  // 8 on 4
  trace.resize(4);
  for (const double slowdown : pooled_slowdowns(s, trace)) EXPECT_NEAR(slowdown, 1, 1e-9);
  s.nodes = 3;
  s.mixed = true;  // 4 CPUs of each speed; the fast ones do it
  for (const double slowdown : pooled_slowdowns(s, trace)) EXPECT_NEAR(slowdown, 1, 1e-9);
  trace.push_back(trace[0]);
  for (const double slowdown : pooled_slowdowns(s, trace)) EXPECT_NEAR(slowdown, 5 / 4.5, 1e-9);
}

TEST(Rumour, SpreadsAsTheFormulaSays) {
  const Reach wide = spread_rumours(64, 64, 8, 1);
  for (u32 t = 1; t <= 8; ++t) EXPECT_NEAR(wide.reached[t - 1] / cluster::gossip_reach(64, t), 1, 0.15) << t;
  // A window of 60 in a thousand follows it until it is nearly full, and stays fresh.
  const Reach narrow = spread_rumours(1'000, cluster::kWindow, 3, 1);
  for (u32 t = 1; t <= 3; ++t) EXPECT_NEAR(narrow.reached[t - 1] / cluster::gossip_reach(1'000, t), 1, 0.15) << t;
  EXPECT_LT(narrow.mean_age_steps, 5);
}

}  // namespace
}  // namespace omig::sim
