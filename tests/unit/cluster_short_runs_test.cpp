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

TEST(ShortRuns, ALateVisitCountsOnlyForItsShareOfTheRun) {
  EXPECT_EQ(share_shown_by_visit(200, 0), 1);
  EXPECT_EQ(share_shown_by_visit(200, 400), 1);
  EXPECT_LT(share_shown_by_visit(200, 4'000), 0.2);
  EXPECT_GT(share_shown_by_visit(60'000, 4'000), 0.9);
}

TEST(Placement, OnlyAFirstVisitEndsEarlyBesideAnIdleNode) {
  EXPECT_GT(residence_needed_ms({.moves = 1}), 0);
  EXPECT_EQ(residence_needed_ms({.moves = 1, .queues_in_vain = true}), 0);
  EXPECT_GT(residence_needed_ms({.moves = 2, .queues_in_vain = true}), 0);
}

}  // namespace
}  // namespace omig::cluster
