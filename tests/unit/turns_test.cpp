// SPDX-License-Identifier: Apache-2.0
// No user keeps homed from the others.
#include "homed/api/turns.h"

#include <gtest/gtest.h>

namespace omig {
namespace {

constexpr uid_t kAsksMuch = 1000, kAsksOnce = 1001;

TEST(Turns, WhoAsksForMuchWaitsAndNobodyElseDoes) {
  Turns turns;
  for (int i = 0; i < 4; ++i) EXPECT_EQ(turns.take(kAsksMuch, 250, 0), 0) << i;
  EXPECT_EQ(turns.take(kAsksMuch, 250, 0), 250);
  EXPECT_EQ(turns.take(kAsksMuch, 250, 0), 500);
  EXPECT_EQ(turns.take(kAsksOnce, 250, 0), 0);
  EXPECT_EQ(turns.take(kAsksMuch, 250, 1'000), 0) << "1500 owed, 1000 paid since";
}

TEST(Turns, WhoDidNotAskForLongHasNothingSaved) {
  Turns turns;
  EXPECT_EQ(turns.take(kAsksMuch, 1'000, 1'000'000), 0);
  EXPECT_EQ(turns.take(kAsksMuch, 1'000, 1'000'000), 1'000);
}

TEST(Turns, WhatTookLongIsPaidAfterwards) {
  Turns turns;
  EXPECT_EQ(turns.owes_ms(kAsksMuch, 0), 0);
  turns.took(kAsksMuch, 0, 500);
  EXPECT_EQ(turns.owes_ms(kAsksMuch, 500), 500 * Turns::kShare - Turns::kAtOnce_ms);
  EXPECT_EQ(turns.owes_ms(kAsksOnce, 500), 0);
  EXPECT_EQ(turns.owes_ms(kAsksMuch, 1'500), 0);
}

}  // namespace
}  // namespace omig
