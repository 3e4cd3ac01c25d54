// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include "lib/cluster/placement.h"
#include "lib/cluster/short_runs.h"

namespace omig::cluster {
namespace {

PlacementState beside_idle_node(int jobs) {
  PlacementState state;
  state.self = {.id = 1, .runnable = static_cast<double>(jobs)};
  state.others = {{.id = 2}};
  for (int pid = 1; pid <= jobs; ++pid)
    state.running.push_back({.pid = pid, .home_id = 1, .demand = 1, .samples = 8, .age_ms = 2'000});
  return state;
}

TEST(ShortRuns, AShortProgramMovesOnlyWithEnoughWorkLeftForItsMemory) {
  PlacementState state = beside_idle_node(2);
  const auto moves = [&](double cpu_ms, u64 mib) {
    for (Candidate& c : state.running) c.usual_cpu_ms = 800, c.cpu_ms = cpu_ms, c.anonymous_bytes = mib << 20;
    return decide(state, 1);
  };
  ASSERT_EQ(moves(400, 10).size(), 1U);
  EXPECT_EQ(moves(400, 10)[0].usual_cpu_ms, 800);
  EXPECT_TRUE(moves(400, 80).empty());
  EXPECT_TRUE(moves(600, 1).empty());
  EXPECT_EQ(moves(1'700, 80).size(), 1U);
  EXPECT_FALSE(may_end_too_soon({.cpu_ms = 1'400, .usual_cpu_ms = 1'800}, true));
  EXPECT_TRUE(may_end_too_soon({.cpu_ms = 1'400, .usual_cpu_ms = 1'800, .threads = 60}, true));
}

TEST(ShortRuns, AVeryShortProgramMovesOnlyToAnIdleNode) {
  PlacementState state = beside_idle_node(4);
  for (Candidate& c : state.running) c.usual_cpu_ms = 30, c.cpu_ms = 20;
  EXPECT_FALSE(decide(state, 1).empty());
  state.others[0].runnable = 1;
  EXPECT_TRUE(decide(state, 1).empty());
  for (Candidate& c : state.running) c.cpu_ms = 70;
  EXPECT_FALSE(decide(state, 1).empty());
}

// Such a node is idle just because nobody can go there.
TEST(ShortRuns, AnIdleNodeThatWouldNotTakeThemIsNoReasonToChangeQueues) {
  PlacementState state = beside_idle_node(4);
  state.others.push_back({.id = 3, .runnable = 1});
  for (Candidate& c : state.running) c.usual_cpu_ms = 800, c.unfit = {2};
  EXPECT_TRUE(decide(state, 1).empty());
  for (Candidate& c : state.running) c.unfit.clear();
  state.others[0].total_bytes = 1 << 30;
  EXPECT_TRUE(decide(state, 1).empty());
}

TEST(ShortRuns, TheSpeedOfABusyNodeCounts) {
  const auto moves = [](int jobs, double speed) {
    PlacementState state = beside_idle_node(jobs);
    state.others = {{.id = 2, .speed = speed, .runnable = 1}};
    for (Candidate& c : state.running) c.usual_cpu_ms = 800;
    return !decide(state, 1).empty();
  };
  EXPECT_FALSE(moves(4, 1));
  EXPECT_TRUE(moves(4, 2));
  EXPECT_TRUE(moves(6, 1));
  EXPECT_FALSE(moves(6, 0.6));
}

TEST(ShortRuns, ALateVisitCountsOnlyForItsShareOfTheRun) {
  EXPECT_EQ(share_shown_by_visit(200, 0), 1);
  EXPECT_EQ(share_shown_by_visit(200, 400), 1);
  EXPECT_LT(share_shown_by_visit(200, 4'000), 0.2);
  EXPECT_GT(share_shown_by_visit(60'000, 4'000), 0.9);
}

TEST(ShortRuns, TrialsOfACompilerDoNotHideHowLongItsRealRunsAre) {
  Programs programs;
  const auto add_runs = [&](int count, double cpu_ms) {
    for (int i = 0; i < count; ++i) programs.ended("cc1", {.life_ms = cpu_ms, .cpu_ms = cpu_ms}, 0);
  };
  add_runs(5, 1'500);
  add_runs(6, 30);
  EXPECT_LT(usual_cpu_ms(programs.find("cc1")), 300);
  EXPECT_GT(lasting_cpu_ms(programs.find("cc1")), 1'400);
  add_runs(40, 400);
  EXPECT_NEAR(lasting_cpu_ms(programs.find("cc1")), 400, 20);
}

TEST(PassingImbalance, TheLargerAProcessTheLongerAQueueMustHaveLasted) {
  const auto moves = [](int jobs, u64 mib, i64 lasted_ms) {
    PlacementState state = beside_idle_node(jobs);
    state.unbalanced_ms = lasted_ms;
    for (Candidate& c : state.running) c.anonymous_bytes = mib << 20;
    return !decide(state, 1).empty();
  };
  EXPECT_TRUE(moves(2, 10, 0));
  EXPECT_FALSE(moves(2, 100, 0));
  EXPECT_TRUE(moves(2, 100, 500));
  EXPECT_TRUE(moves(8, 100, 0));
  EXPECT_TRUE(moves(2, 4'000, 1'000));
}

TEST(PassingImbalance, AnOldProcessThatHasJustWokenCountsAsYoung) {
  PlacementState state = beside_idle_node(2);
  for (Candidate& c : state.running) c.age_ms = 60'000, c.rss_bytes = 500 << 20, c.busy_ms = 300;
  EXPECT_TRUE(decide(state, 1).empty());
  state.running[1].busy_ms = 5'000;
  ASSERT_EQ(decide(state, 1).size(), 1U);
  EXPECT_EQ(decide(state, 1)[0].pid, 2);
}

TEST(PassingImbalance, AGuestWithFewCallsReturnsOnlyToAHomeThatStaysFree) {
  PlacementState state = beside_idle_node(1);
  Candidate& guest = state.running[0];
  guest.home_id = 2, guest.away = true, guest.age_ms = 20'000, guest.anonymous_bytes = 40 << 20;
  guest.cpu_per_s = 1, guest.calls_per_s = 0.1 / state.links.call_s(2);
  guest.home_free_ms = 500;
  EXPECT_TRUE(decide(state, 1).empty());
  guest.home_free_ms = 10'000;
  EXPECT_EQ(decide(state, 1).size(), 1U);
  guest.anonymous_bytes = 400 << 20;
  EXPECT_TRUE(decide(state, 1).empty());
}

TEST(PassingImbalance, AHelperStaysForLoadButLeavesForMemory) {
  PlacementState state = beside_idle_node(2);
  for (Candidate& c : state.running) c.is_helper = true;
  EXPECT_TRUE(decide(state, 1).empty());
  EXPECT_FALSE(usher(state, 1, 1).empty());
}

TEST(PassingImbalance, ThreadsLeaveForABusyNodeOnlyIfThatIsFarLessBusy) {
  PlacementState state = beside_idle_node(1);
  state.running[0].demand = 3, state.self.runnable = 5, state.others[0].runnable = 1;
  EXPECT_TRUE(decide(state, 1).empty());
  state.self.runnable = 7;
  EXPECT_EQ(decide(state, 1).size(), 1U);
}

TEST(Placement, ALinkThatIsNotMeasuredIsNoReasonToJoinAQueue) {
  PlacementState state = beside_idle_node(1);
  state.self.runnable = 6, state.running[0].rss_bytes = 100 << 20;
  state.links.carried(2, 100 << 20, 3, 0);
  state.others.push_back({.id = 3, .runnable = 1});
  EXPECT_TRUE(decide(state, 1).empty());
  state.others.back().runnable = 0;
  EXPECT_EQ(decide(state, 1).at(0).target_id, 3U);
  state.others.back().runnable = 1, state.running[0].age_ms = 4'000;
  EXPECT_EQ(decide(state, 1).at(0).target_id, 2U);
}

TEST(Placement, OnlyAFirstVisitEndsEarlyBesideAnIdleNode) {
  EXPECT_GT(residence_needed_ms({.moves = 1}), 0);
  EXPECT_EQ(residence_needed_ms({.moves = 1, .queues_in_vain = true}), 0);
  EXPECT_GT(residence_needed_ms({.moves = 2, .queues_in_vain = true}), 0);
}

}  // namespace
}  // namespace omig::cluster
