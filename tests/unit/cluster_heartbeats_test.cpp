// SPDX-License-Identifier: Apache-2.0
// Two windows become equal through heartbeats, and whole entries travel only for what has changed.
#include <gtest/gtest.h>

#include "lib/cluster/heartbeats.h"
#include "lib/cluster/programs.h"
#include "lib/cluster/unfit.h"

namespace omig::cluster {
namespace {

NodeEntry numbered_entry(u32 id, u64 seq) {
  NodeEntry entry;
  entry.id = id;
  entry.seq = seq;
  entry.name = "node" + std::to_string(id);
  entry.endpoint.port = static_cast<u16>(id);
  entry.total_bytes = 32U << 20;
  entry.free_bytes = 16U << 20;
  return entry;
}

Differences hear(Window& listener, const Window& speaker, i64 now_ms) {
  return take_heartbeats(listener, decode_heartbeats(encode_heartbeats(heartbeats_of(speaker, now_ms))), now_ms);
}

TEST(Heartbeats, KeepAnIdleNodeAliveWithoutItsEntry) {
  Window stale;
  Window fresh;
  stale.merge(numbered_entry(7, 1), 0, 0);
  NodeEntry later = numbered_entry(7, 90);
  later.free_bytes += 4'096;
  later.utilisation = 0.01;
  fresh.merge(later, 0, 20'000);
  EXPECT_EQ(hear(fresh, stale, 21'000).to_refresh.size(), 1U);
  ASSERT_FALSE(stale.find(7)->alive(21'000));
  const Differences differences = hear(stale, fresh, 21'000);
  EXPECT_TRUE(differences.to_ask_for.empty() && differences.to_send.empty());
  EXPECT_TRUE(stale.find(7)->alive(21'000));
  EXPECT_EQ(stale.find(7)->entry.seq, 90U);
}

TEST(Heartbeats, DoNotKeepADeadNodeAliveBetweenTwoOthers) {
  Window a;
  Window b;
  a.merge(numbered_entry(7, 1), 0, 0);
  b.merge(numbered_entry(7, 1), 0, 0);
  for (i64 now_ms = 0; now_ms <= kAliveFor_ms; now_ms += 500) {
    take_heartbeats(a, heartbeats_of(b, now_ms), now_ms + 400);
    take_heartbeats(b, heartbeats_of(a, now_ms), now_ms + 400);
  }
  EXPECT_FALSE(a.find(7)->alive(kAliveFor_ms + 1));
}

TEST(Heartbeats, NameWhatEachSideLacks) {
  Window ours;
  Window theirs;
  NodeEntry loaded = numbered_entry(3, 9);
  loaded.runnable = 1;
  NodeEntry restarted = numbered_entry(4, 1);
  restarted.incarnation = 2;
  for (const NodeEntry& entry : {numbered_entry(1, 5), numbered_entry(3, 5), numbered_entry(4, 500)})
    ours.merge(entry, 0, 0);
  for (const NodeEntry& entry : {numbered_entry(2, 5), loaded, restarted}) theirs.merge(entry, 0, 3'000);
  const Differences differences = hear(ours, theirs, 3'000);
  EXPECT_EQ(differences.to_send, std::vector<u32>{1});
  EXPECT_EQ(differences.to_ask_for, (std::vector<u32>{2, 3, 4}));
  EXPECT_EQ(hear(theirs, ours, 3'000).to_send.size(), 3U);
  EXPECT_EQ(ours.find(3)->entry.seq, 5U);
}

TEST(Heartbeats, MalformedTextIsNone) {
  for (const std::string& text : {std::string("0"), std::string(24, 'x'), std::string(25, '0')})
    EXPECT_TRUE(decode_heartbeats(text).empty()) << text;
}

TEST(FailedArrivals, TwoInARowCloseANodeToEverybodyForAWhile) {
  const NodeEntry node = numbered_entry(2, 1);
  const Refused bystander{"home", 1, 99};
  Unfit unfit;
  unfit.arrival_failed(node, {"home", 0, 10}, 0);
  EXPECT_EQ(unfit.of({"home", 0, 10}, 1), std::vector<u32>{2});
  unfit.arrived(2);
  unfit.arrival_failed(node, {"home", 0, 11}, 0);
  EXPECT_TRUE(unfit.of(bystander, 1).empty());
  unfit.arrival_failed(node, {"home", 0, 12}, 0);
  EXPECT_EQ(unfit.of(bystander, 1), std::vector<u32>{2});
  EXPECT_TRUE(unfit.of(bystander, 30'000).empty());
}

TEST(ServingLoad, LeavesTheNextProcessWhatIsReallyLeft) {
  const double load = load_of_serving(2, 3, 4);
  EXPECT_DOUBLE_EQ(4 / (3 + load + 1), (4.0 - 2) / (3 + 1));
  EXPECT_DOUBLE_EQ(load_of_serving(1, 0, 16), 1);
  EXPECT_EQ(load_of_serving(0.01, 3, 4), 0);
}

TEST(ProgramCalls, AMeasurementReplacesTheEstimateAndFadesAtHome) {
  Programs programs;
  programs.ended("cc", {.calls_per_s = 50}, 0);
  programs.ended("cc", {.calls_per_s = 900, .was_away = true}, 0);
  EXPECT_EQ(programs.find("cc")->calls_per_s, 900);
  programs.ended("cc", {.calls_per_s = 50}, 0);
  EXPECT_NEAR(programs.find("cc")->calls_per_s, 810, 1);
  programs.ended("cc", {.calls_per_s = 20, .was_away = true}, 0);
  EXPECT_EQ(programs.find("cc")->calls_per_s, 20);
}

}  // namespace
}  // namespace omig::cluster
