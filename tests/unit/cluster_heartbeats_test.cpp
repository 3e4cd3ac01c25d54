// SPDX-License-Identifier: Apache-2.0
// Two windows become equal through heartbeats, and whole entries travel only for what has changed.
#include <gtest/gtest.h>

#include "lib/cluster/heartbeats.h"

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

}  // namespace
}  // namespace omig::cluster
