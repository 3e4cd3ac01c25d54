// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include "homed/process/transfers.h"
#include "lib/cluster/away_cost.h"
#include "lib/cluster/start.h"

namespace omig::cluster {
namespace {

constexpr double kWait_s = 650e-6;
constexpr u64 kSmall = 1 << 20;

NodeLoad node_with(u32 id, double runnable) { return {.id = id, .runnable = runnable}; }

// Process 7 is one of `queue` at home, beside an idle node.
PlacementState home_with(double queue, const Calls& rates) {
  PlacementState state{.self = node_with(1, queue), .others = {node_with(2, 0)}};
  state.running.push_back({.pid = 7, .home_id = 1, .demand = 1, .samples = 8, .age_ms = 5'000, .resident_ms = 5'000});
  state.running[0].calls_per_s = rates.waits;
  state.running[0].local_calls_per_s = rates.local;
  state.running[0].bytes_per_s = rates.bytes;
  return state;
}

TEST(AwayCost, AFifthOfACpuIsLeftForHalfSpeed) {
  EXPECT_EQ(decide(home_with(5, {.waits = 5'000}), 1).size(), 1U);
  EXPECT_EQ(decide(home_with(5, {.local = 1 / kLocalCall_s}), 1).size(), 1U);
}

TEST(AwayCost, NobodyIsMadeSlowerForTheSakeOfTheQueue) {
  const Calls five_times_slower{.local = 4 / kLocalCall_s};
  EXPECT_TRUE(decide(home_with(4, five_times_slower), 1).empty());
  EXPECT_EQ(decide(home_with(8, five_times_slower), 1).size(), 1U);
}

TEST(AwayCost, NoQueueIsLongEnoughIfServingCostsAsMuchAsTheWork) {
  EXPECT_TRUE(decide(home_with(64, {.waits = 15'000}), 1).empty());
}

TEST(AwayCost, AStartFollowsTheSameRule) {
  StartView view{.home = node_with(1, 3), .known = {node_with(2, 0)}};
  view.job = home_with(4, {.local = 4 / kLocalCall_s}).running[0];
  EXPECT_EQ(next_step(view, 1).kind, StartStep::Kind::here);
  view.home.runnable = 7;
  EXPECT_EQ(next_step(view, 1).kind, StartStep::Kind::offer);
}

TEST(AwayCost, SmallTransfersAreTakenForMessages) {
  EXPECT_GT(calls_foreseen(1'000, 50'000, false).waits, 1'000);
  EXPECT_EQ(calls_foreseen(1'000, 4'096'000, false).waits, 0);
  EXPECT_EQ(calls_foreseen(1'000, 4'096'000, false).local, 1'000);
  EXPECT_EQ(calls_foreseen(1'000, 4'096'000, true).waits, 1'000);
}

TEST(AwayCost, ALargeMessageWaitsOnceForEachCall) {
  EXPECT_EQ(waits_of_sleeps(64, 1, 4 << 20), 1);
  EXPECT_EQ(waits_of_sleeps(64, 64, 4 << 20), 64);
  EXPECT_EQ(waits_of_sleeps(0, 64, 4 << 20), 0);
  EXPECT_NEAR(waits_of_sleeps(64, 64, 6'400), 64 * kWaitsPerSleep, 1);
}

TEST(AwayCost, ShortLinesInAFileAreNoMessages) {
  const auto waits_with = [](const std::string& write_bytes) {
    const Transfers made = transfers_in("rchar: 9000\nwchar: 50000\nsyscr: 9\nsyscw: 991\nwrite_bytes: " + write_bytes +
                                        "\ncancelled_write_bytes: 0\n");
    return calls_foreseen(1'000, 59'000, false, made.share_to_disk).waits;
  };
  EXPECT_EQ(waits_with("53248"), 0);
  EXPECT_GT(waits_with("4096"), 1'000);
}

TEST(Lag, ACrawlShowsAtOnceAfterHoursOfComputing) {
  Lag lag;
  lag.sample({{}, 7'200, 7'200}, kWait_s, 4);
  EXPECT_FALSE(lag.is_worth_a_return(kSmall));
  lag.sample({{.waits = 700}, 7'200.02, 7'200.5}, kWait_s, 4);
  EXPECT_TRUE(lag.is_worth_a_return(kSmall));
  EXPECT_FALSE(lag.is_worth_a_return(1 << 30));
}

TEST(Lag, BurstsBetweenComputingAndASleepersCallsAreForgiven) {
  Lag worker, sleeper;
  for (int second = 1; second <= 600; ++second) {
    const int bursts = (second + 1) / 2, computations = second / 2;
    worker.sample({{.waits = 200.0 * bursts}, 0.8 * computations, 1.0 * second}, kWait_s, 2);
    sleeper.sample({{.waits = 20.0 * second}, 0, 1.0 * second, 1.0 * second}, kWait_s, 2);
    ASSERT_FALSE(worker.is_worth_a_return(kSmall)) << second;
    ASSERT_FALSE(sleeper.is_worth_a_return(kSmall)) << second;
  }
}

TEST(Lag, ALongCrawlIsSoonForgottenOnceTheGuestComputes) {
  Lag lag;
  lag.sample({{.waits = 1e6}, 1, 600}, kWait_s, 4);
  lag.limit(kSmall);
  EXPECT_TRUE(lag.is_worth_a_return(kSmall));
  lag.sample({{.waits = 1e6}, 2, 601}, kWait_s, 4);
  EXPECT_FALSE(lag.is_worth_a_return(kSmall));
}

TEST(Lag, ABusyHomeMakesWaitsWeighMore) {
  for (const double waited_s : {0.1, 0.4}) {
    Lag lag;
    lag.sample({{.waits = 150}, 0.02, 0.5, waited_s}, kWait_s, 4);
    EXPECT_EQ(lag.is_worth_a_return(kSmall), waited_s > 0.2);
  }
}

TEST(Lag, AGuestIsComparedWithAHomeWithoutOmig) {
  EXPECT_EQ(tolerable_guest_slowdown(node_with(1, 1), 7, node_with(2, 0)), 8);
  EXPECT_EQ(tolerable_guest_slowdown(node_with(1, 0), 1, node_with(2, 0)), 2);
}

TEST(Lag, ALaggingGuestGoesHomeAtOnceAndNowhereElse) {
  PlacementState state{.self = node_with(2, 0.2), .others = {node_with(1, 6), node_with(3, 0)}};
  state.running.push_back({.pid = 7, .home_id = 1, .demand = 0.2, .samples = 2, .age_ms = 500, .resident_ms = 500});
  Candidate& guest = state.running[0];
  guest.moves = 1;
  guest.away = guest.may_be_short = true;
  EXPECT_TRUE(decide(state, 1).empty());
  guest.lags = true;
  const std::vector<MoveDecision> moves = decide(state, 1);
  ASSERT_EQ(moves.size(), 1U);
  EXPECT_EQ(moves[0].target_id, 1U);
  EXPECT_TRUE(moves[0].lags);
  EXPECT_TRUE(accepts(state.others[0], moves[0]));
  guest.locked = true;
  EXPECT_TRUE(decide(state, 1).empty());
}

}  // namespace
}  // namespace omig::cluster
