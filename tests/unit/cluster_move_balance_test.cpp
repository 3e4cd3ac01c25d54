// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include "lib/cluster/move_balance.h"

namespace omig::cluster {
namespace {

constexpr MoveBalance::Run kLosingRun{.all_ms = 500, .away_ms = 20, .cost_ms = 400};

TEST(MoveBalance, RepeatedLossesKeepSimilarRunsAtHomeForAWhile) {
  MoveBalance balance;
  balance.settle("erl", kLosingRun, 0);
  EXPECT_FALSE(balance.forbids("erl", 0, 0));
  balance.settle("erl", kLosingRun, 0);
  EXPECT_TRUE(balance.forbids("erl", 0, 0));
  EXPECT_TRUE(balance.forbids("erl", 900, 15'000));
  EXPECT_FALSE(balance.forbids("erl", 1'000, 0));
  EXPECT_FALSE(balance.forbids("erl", 0, 25'000));
  EXPECT_FALSE(balance.forbids("cc1", 0, 0));
}

TEST(MoveBalance, GainsPayForSomeLosses) {
  MoveBalance balance;
  balance.settle("python", {.all_ms = 90'000, .away_ms = 89'000, .cost_ms = 100}, 0);
  int losses = 0;
  for (; !balance.forbids("python", 0, 0) && losses < 100; ++losses) balance.settle("python", kLosingRun, 0);
  EXPECT_EQ(losses, 9);
}

TEST(MoveBalance, LongRunsAndMovesByHandDoNotCount) {
  MoveBalance balance;
  for (int i = 0; i < 9; ++i) balance.settle("long", {.all_ms = 60'000, .cost_ms = 400}, 0);
  EXPECT_FALSE(balance.forbids("long", 0, 0));
  for (int i = 0; i < 2; ++i) balance.settle("short", kLosingRun, 0);
  balance.settle("short", {.all_ms = 900, .away_ms = 900}, 0);
  EXPECT_TRUE(balance.forbids("short", 0, 0));
}

}  // namespace
}  // namespace omig::cluster
