// SPDX-License-Identifier: Apache-2.0
// Who was refused by a node for the node's own reasons does not try it again, and is not kept from others.
#include <gtest/gtest.h>

#include "lib/cluster/placement.h"
#include "lib/cluster/unfit.h"
#include "lib/cluster/window.h"

namespace omig::cluster {
namespace {

using Nodes = std::vector<u32>;
constexpr i64 kMinute_ms = 60'000;
const Refused kMine{"node1", 1'000, 100}, kMyOther{"node1", 1'000, 101}, kHers{"node1", 1'001, 102},
    kOfAnotherNode{"node7", 1'000, 100};

NodeEntry refuser(u32 id, u64 incarnation = 1) {
  NodeEntry entry;
  entry.id = id;
  entry.name = "node" + std::to_string(id);
  entry.incarnation = incarnation;
  return entry;
}

TEST(Unfit, ConcernsThoseWhomTheReasonIsAbout) {
  Unfit unfit;
  unfit.refused(refuser(2), UnfitFor::everyone, kMine, 0);
  unfit.refused(refuser(3), UnfitFor::user, kMine, 0);
  unfit.refused(refuser(4), UnfitFor::program, kMine, 0);
  unfit.refused(refuser(5), UnfitFor::nobody, kMine, 0);
  EXPECT_EQ(unfit.of(kMine, 0), (Nodes{2, 3, 4}));
  EXPECT_EQ(unfit.of(kMyOther, 0), (Nodes{2, 3}));
  EXPECT_EQ(unfit.of(kHers, 0), (Nodes{2}));
  EXPECT_EQ(unfit.of(kOfAnotherNode, 0), (Nodes{2})) << "users and numbers are those of a home";
}

// Its CPU lacks something that one of ours needs. Whoever belongs there has come from there, and must find back.
TEST(Unfit, ANodeThatRefusesOthersIsStillHomeToItsOwn) {
  Unfit unfit;
  unfit.refused(refuser(7), UnfitFor::everyone, kMine, 0);
  EXPECT_EQ(unfit.of(kMyOther, 0), Nodes{7});
  EXPECT_EQ(unfit.of(kOfAnotherNode, 0), Nodes{});
  PlacementState state;
  state.self.id = 1;
  state.self.runnable = 2;
  state.others = {refuser(7)};
  Candidate guest;
  guest.pid = kOfAnotherNode.pid;
  guest.home_id = 7;
  guest.away = true;
  guest.demand = 1;
  guest.samples = 8;
  guest.age_ms = guest.resident_ms = 9'000;
  guest.unfit = unfit.of(kOfAnotherNode, 0);
  state.running = {guest};
  EXPECT_EQ(decide(state, 1).size(), 1u);
  EXPECT_EQ(usher(state, 1 << 20, 1).size(), 1u);
}

TEST(Unfit, WhomItsOwnHomeRefusesIsAlone) {
  Unfit unfit;
  unfit.refused(refuser(7), UnfitFor::everyone, kOfAnotherNode, 0);
  EXPECT_EQ(unfit.of(kOfAnotherNode, 0), Nodes{7});
  EXPECT_EQ(unfit.of({"node7", 1'000, 101}, 0), Nodes{});
  EXPECT_EQ(unfit.of(kMine, 0), Nodes{});
}

TEST(Unfit, IsForgottenInTime) {
  Unfit unfit;
  unfit.refused(refuser(2), UnfitFor::everyone, kMine, 0);
  unfit.refused(refuser(3), UnfitFor::now, kMine, 0);
  EXPECT_EQ(unfit.of(kMine, 10'000), (Nodes{2, 3}));
  EXPECT_EQ(unfit.of(kMine, kMinute_ms), (Nodes{2}));
  unfit.refused(refuser(2), UnfitFor::everyone, kHers, 5 * kMinute_ms);
  EXPECT_EQ(unfit.of(kMine, 12 * kMinute_ms), (Nodes{2})) << "it has said so again";
  EXPECT_EQ(unfit.of(kMine, 15 * kMinute_ms), Nodes{});
}

// It may have got another kernel, or run as root now.
TEST(Unfit, EndsWhenTheNodeIsStartedAnew) {
  Unfit unfit;
  unfit.refused(refuser(2, 17), UnfitFor::everyone, kMine, 0);
  unfit.refused(refuser(3, 17), UnfitFor::everyone, kMine, 0);
  unfit.review([](u32 node) { return node == 2 ? 18u : 17u; }, 1'000);
  EXPECT_EQ(unfit.of(kMine, 1'000), (Nodes{3}));
}

TEST(Unfit, CodesSayWhomAndOldNodesWordsDo) {
  for (const UnfitFor whom : {UnfitFor::nobody, UnfitFor::everyone, UnfitFor::user, UnfitFor::program, UnfitFor::now})
    EXPECT_EQ(unfit_for(code_of(whom), "in words that nobody knows"), whom);
  const auto said = [](const char* reason) { return unfit_for("", reason); };
  EXPECT_EQ(said("node2 runs a different kernel (vdso)"), UnfitFor::everyone);
  EXPECT_EQ(said("missing CPU feature avx512f on node2"), UnfitFor::everyone);
  EXPECT_EQ(said("node2 serves only user 1000: its homed does not run as root"), UnfitFor::user);
  EXPECT_EQ(said("version mismatch: node2 speaks 3"), UnfitFor::program);
  EXPECT_EQ(said("node2 has not enough memory: 10 MiB free, 80 MiB needed"), UnfitFor::now);
  EXPECT_EQ(said("node2 takes 1 guest of node1 at most (omctl set guests_per_home)"), UnfitFor::now);
  for (const char* its_own : {"process 100: locked memory", "it ended", "busy: its threads come and go, try again"})
    EXPECT_EQ(said(its_own), UnfitFor::nobody) << its_own;
}

TEST(FailedArrivals, TwoInARowCloseANodeToEverybodyForAWhile) {
  NodeEntry node;
  node.id = 2;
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

TEST(FailedArrivals, MovesThatFailTogetherDoNotLengthenTheWait) {
  NodeEntry node;
  node.id = 2;
  const Refused bystander{"home", 1, 99};
  Unfit unfit;
  for (i32 pid = 10; pid < 18; ++pid) unfit.arrival_failed(node, {"home", 0, pid}, 0);
  EXPECT_EQ(unfit.of(bystander, 1), std::vector<u32>{2});
  EXPECT_TRUE(unfit.of(bystander, 30'000).empty());
}

}  // namespace
}  // namespace omig::cluster
