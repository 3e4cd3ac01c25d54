// SPDX-License-Identifier: Apache-2.0
// Decisions in words: what they say must be what the rules do.
#include <gtest/gtest.h>

#include <charconv>

#include "lib/cluster/explain.h"

namespace omig::cluster {
namespace {

NodeLoad node(u32 id, double cpus, double runnable) {
  NodeLoad n;
  n.id = id;
  n.cpus = cpus;
  n.runnable = runnable;
  n.free_bytes = 8ull << 30;
  n.total_bytes = 16ull << 30;
  return n;
}

Candidate busy() {
  Candidate c;
  c.pid = 100;
  c.home_id = 1;
  c.demand = 1;
  c.samples = 8;
  c.age_ms = c.resident_ms = 3'000;
  c.rss_bytes = 1 << 20;
  return c;
}

std::string name_of(u32 id) { return "node" + std::to_string(id); }

std::string told(const PlacementState& state, const Candidate& c) { return explain(state, c, kOmig, name_of); }

bool has(const std::string& text, std::string_view part) { return text.find(part) != std::string::npos; }

TEST(Explain, WhatMovesIsSaidToMove) {
  PlacementState state;
  state.self = node(1, 1, 3);
  state.others = {node(2, 1, 5), node(3, 1, 0)};
  state.running = {busy()};
  const std::string text = told(state, busy());
  EXPECT_TRUE(has(text, "about to go to node3")) << text;
  EXPECT_TRUE(has(text, "3.0 on node1's 1.00 CPUs")) << text;
  const auto moves = decide(state, 1);
  ASSERT_EQ(moves.size(), 1u);
  EXPECT_EQ(moves[0].target_id, 3u);
  EXPECT_GT(moves[0].gain, 0);
  EXPECT_TRUE(has(reason_of(moves[0], state, name_of), "0.0 on node3's 1.00 CPUs"))
      << reason_of(moves[0], state, name_of);
}

TEST(Explain, OfIdleNodesOneWithoutSleepingGuestsIsNamedAndChosen) {
  PlacementState state;
  state.self = node(1, 1, 3);
  state.others = {node(2, 1, 0), node(3, 1, 0), node(4, 1, 0)};
  state.others[0].dependents = state.others[2].dependents = 1;
  state.running = {busy()};
  EXPECT_TRUE(has(told(state, busy()), "about to go to node3")) << told(state, busy());
  for (u64 seed = 0; seed < 20; ++seed) EXPECT_EQ(decide(state, seed).at(0).target_id, 3U);
}

TEST(Explain, AProcessJoinsAQueueOnlyIfItGetsLessWhereItIs) {
  PlacementState state;
  state.self = node(1, 1, 2.8);
  state.others = {node(2, 1, 1)};
  state.running = {busy()};
  state.running[0].recent_cpus = 0.35;
  EXPECT_EQ(decide(state, 1).size(), 1U);
  state.running[0].recent_cpus = 0.7;
  EXPECT_TRUE(decide(state, 1).empty());
  EXPECT_FALSE(has(told(state, state.running[0]), "about to go"));
  state.others[0].speed = 2;
  EXPECT_EQ(decide(state, 1).size(), 1U);
  state.others = {node(2, 1, 0)};
  EXPECT_EQ(decide(state, 1).size(), 1U);
}

TEST(Explain, APoolsLastWorkerStaysBesideItsBusyParent) {
  PlacementState state;
  state.self = node(1, 1, 4);
  state.others = {node(2, 1, 1), node(3, 1, 1)};
  state.running = {busy(), busy()};
  ++state.running[1].pid;
  EXPECT_EQ(decide(state, 1).size(), 2U);
  for (Candidate& worker : state.running) worker.passing_load = 2;
  EXPECT_EQ(decide(state, 1).size(), 1U);
}

TEST(Explain, TheSummaryIsOneSentenceWithoutTheFormula) {
  PlacementState state;
  state.self = node(1, 1, 3);
  state.running = {busy()};
  const auto summary = [&] { return explain_fully(state, busy(), kOmig, name_of).summary; };
  EXPECT_EQ(summary(),
            "Process 100 can move, but stays on node1: no other node is up and takes guests (see omctl nodes).");
  state.others = {node(2, 1, 0)};
  EXPECT_EQ(summary(), "Process 100 can move, and is about to go from node1 to node2.");
  state.others = {node(2, 1, 3)};
  EXPECT_TRUE(summary().starts_with("Process 100 can move, but stays on node1: moving to node2 would cost "))
      << summary();
  EXPECT_TRUE(summary().ends_with(" s more than it saves, because node2 would then be at least as busy.")) << summary();
  state.self = node(1, 4, 1);
  EXPECT_TRUE(summary().ends_with(", because it has enough CPU time already.")) << summary();
}

TEST(Explain, AnObstacleIsNamedUnlessALockWouldOutlastIt) {
  PlacementState state;
  state.self = node(1, 1, 3);
  state.others = {node(2, 1, 0)};
  Candidate& stopped = state.running.emplace_back(busy());
  stopped.obstacle = "it is stopped";
  EXPECT_TRUE(has(told(state, stopped), "it is stopped."));
  stopped.locked = true;
  EXPECT_TRUE(has(told(state, stopped), "it is locked"));
}

// Whoever follows the advice gets what it promises: with so many threads more it moves, with one less it does not.
TEST(Explain, WhatWouldHaveToChangeIsTrue) {
  for (const double there : {0.0, 1.0, 2.0, 5.0, 9.0}) {
    PlacementState state;
    state.self = node(1, 1, 1);
    state.others = {node(2, 1, there)};
    state.running = {busy()};
    const std::string text = told(state, busy());
    constexpr std::string_view kBefore = "It would go to node2 if ";
    const size_t at = text.find(kBefore);
    ASSERT_NE(at, std::string::npos) << text;
    u32 more = 0;
    std::from_chars(text.data() + at + kBefore.size(), text.data() + text.size(), more);
    ASSERT_GE(more, 1u) << text;
    state.self.runnable = 1.0 + more - 1;
    EXPECT_TRUE(decide(state, 1).empty()) << text;
    state.self.runnable = 1.0 + more;
    EXPECT_EQ(decide(state, 1).size(), 1u) << text;
  }
}

TEST(Explain, EveryReasonToStayHasItsWords) {
  PlacementState state;
  state.self = node(1, 1, 3);
  state.others = {node(2, 1, 0)};
  Candidate c = busy();
  c.age_ms = 100;
  EXPECT_TRUE(has(told(state, c), "100 ms old"));
  c = busy();
  c.demand = 0.1;
  EXPECT_TRUE(has(told(state, c), "hardly wants a CPU"));
  c = busy();
  c.moves = 2;
  c.resident_ms = 1'000;
  EXPECT_TRUE(has(told(state, c), "stays at least 3.0 s"));
  c = busy();
  c.rss_bytes = 9ull << 30;
  EXPECT_TRUE(has(told(state, c), "It stays until a node has"));
  state.others.clear();
  EXPECT_TRUE(has(told(state, busy()), "no other node"));
  EXPECT_TRUE(has(explain(state, busy(), *policy_named("home"), name_of), "moves nothing"));
}

}  // namespace
}  // namespace omig::cluster
