// SPDX-License-Identifier: Apache-2.0
// These tests cover the meters that turn samples of CPU use into the scheduler's figures.
#include <gtest/gtest.h>

#include "lib/cluster/load.h"

namespace omig::cluster {
namespace {

TEST(DemandMeter, AWholeThreadStaysWholeThroughShortPauses) {
  DemandMeter meter;
  for (int i = 0; i < 40; ++i) meter.sample(i % 10 == 9 ? 0 : 1, 250);
  EXPECT_EQ(meter.demand(), 1);
}

TEST(DemandMeter, ForgetsInSeconds) {
  DemandMeter meter(1);
  for (int i = 0; i < 20; ++i) meter.sample(0, 250);
  EXPECT_LT(meter.demand(), 0.05);
}

TEST(DemandMeter, ForgetsAtOnceWhenToldAndStillLearns) {
  DemandMeter meter(1);
  meter.forget();
  EXPECT_EQ(meter.demand(), 0);
  for (int i = 0; i < 20; ++i) meter.sample(1, 250);
  EXPECT_EQ(meter.demand(), 1);
}

TEST(Serving, ABurstIsRecentAtOnceButNeverLasting) {
  Serving serving;
  for (int second = 0; second < 4; ++second) {
    serving.sample(1);
    EXPECT_GE(serving.recent(), 0.5);
    EXPECT_EQ(serving.lasting(), 0);
  }
  serving.sample(1);
  EXPECT_EQ(serving.lasting(), 1);
  serving.sample(0);
  EXPECT_EQ(serving.lasting(), 0);
}

}  // namespace
}  // namespace omig::cluster
