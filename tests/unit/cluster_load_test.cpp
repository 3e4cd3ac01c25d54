// SPDX-License-Identifier: Apache-2.0
// What was not started under omig keeps CPUs busy as well.
#include <gtest/gtest.h>

#include "lib/cluster/placement.h"

namespace omig::cluster {
namespace {

double after(int seconds, double used_cpus, double known_cpus, double cpus, OtherWork work = {}) {
  for (int i = 0; i < seconds; ++i) work.sample(used_cpus, known_cpus, cpus);
  return work.threads();
}

TEST(OtherWork, FourThreadsOfOthersLeaveNoCpuForGuests) {
  NodeLoad node;
  node.cpus = 4;
  MoveDecision guest;
  guest.demand = 1;
  guest.relief = 2;
  guest.own_cpu = true;
  EXPECT_TRUE(accepts(node, guest));
  node.runnable = after(5, 3.95, 0, 4);
  EXPECT_EQ(node.runnable, 4);
  EXPECT_FALSE(accepts(node, guest));
}

TEST(OtherWork, WhatIsKnownIsNotCountedTwice) {
  EXPECT_EQ(after(5, 4, 4.2, 4), 0);
  EXPECT_EQ(after(5, 4, 1.95, 4), 2);
}

TEST(OtherWork, ABurstAndADaemonAreNoLoad) {
  OtherWork work;
  for (int second = 0; second < 60; ++second) {
    work.sample(second % 10 < 2 ? 4 : 0.3, 0, 4);
    EXPECT_EQ(work.threads(), 0) << second;
  }
  EXPECT_EQ(after(3, 2, 0, 4, work), 2);  // and after three seconds it is one
}

TEST(OtherWork, ItCountsInFullWhileItSharesTheCpusWithOurs) {
  for (const double cpus : {1, 4}) {
    OtherWork work;
    for (int second = 0; second < 5; ++second) work.sample(cpus, cpus / 2, cpus, cpus);
    EXPECT_EQ(work.threads(), cpus);
  }
}

TEST(OtherWork, OnAPartOfACpuAThreadUsesNoMore) {
  EXPECT_EQ(after(5, 0.4, 0, 0.4), 1);
  EXPECT_EQ(after(5, 0.1, 0, 0.4), 0);
}

}  // namespace
}  // namespace omig::cluster
