// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include "lib/cluster/stagger.h"

namespace omig::cluster {
namespace {

TEST(Stagger, OnlyAProgramThatWouldShareACpuWaits) {
  const NodeLoad node{.id = 2, .cpus = 2};
  Stagger stagger;
  stagger.started(10, node, 500, 0);
  EXPECT_EQ(stagger.wait_ms(node, 100), 0);
  stagger.started(11, node, 500, 100);
  EXPECT_EQ(stagger.wait_ms(node, 100), 200);
  EXPECT_EQ(stagger.wait_ms(node, 300), 0);
  EXPECT_EQ(stagger.wait_ms({.id = 3}, 100), 0);
}

TEST(Stagger, AnEarlyEndFreesTheCpu) {
  const NodeLoad node{.id = 2};
  Stagger stagger;
  stagger.started(10, node, 500, 0);
  EXPECT_FALSE(stagger.ended(11));
  EXPECT_GT(stagger.wait_ms(node, 1), 0);
  EXPECT_TRUE(stagger.ended(10));
  EXPECT_EQ(stagger.wait_ms(node, 1), 0);
}

TEST(Stagger, NoWaitOutlastsTheProgramOrItsPlacement) {
  EXPECT_EQ(Stagger::patience_ms({.cpus = 8}, 150), 150);
  EXPECT_EQ(Stagger::patience_ms({.cpus = 0.5}, 150), 300);
  EXPECT_LT(Stagger::patience_ms({}, 1e9), 1000);
}

}  // namespace
}  // namespace omig::cluster
