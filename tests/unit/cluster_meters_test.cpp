// SPDX-License-Identifier: Apache-2.0
// These tests cover the meters that turn samples of CPU use into the scheduler's figures.
#include <gtest/gtest.h>

#include "lib/cluster/links.h"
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
    EXPECT_GE(serving.expected_for(500), 0.5);
    EXPECT_LE(serving.expected_for(10'000), 0.2);
    EXPECT_EQ(serving.lasting(), 0);
  }
  serving.sample(1);
  EXPECT_EQ(serving.lasting(), 1);
  EXPECT_GE(serving.expected_for(10'000), 0.9);
  serving.sample(0);
  EXPECT_EQ(serving.lasting(), 0);
}

TEST(Links, OneSlowMoveIsForgotten) {
  Links links;
  links.round_trip(1, 1e-3);
  links.carried(1, 100'000'000, 100, 0);
  links.forget_old(60'000);
  EXPECT_GT(links.move_s(1, 1e9), 100);
  links.forget_old(600'000);
  EXPECT_EQ(links.move_s(1, 1e9), 0);
  EXPECT_NE(links.find(1), nullptr) << "how far it is does not change";
}

TEST(Links, OneLateAnswerDoesNotMakeACableLookLikeAVpn) {
  Links links;
  links.round_trip(1, 1.2e-3);
  links.round_trip(2, 20e-3);
  EXPECT_LT(links.move_s(1, 20e6), 0.3);
  EXPECT_DOUBLE_EQ(links.move_s(2, 20e6), 2);
}

TEST(Links, AreMeasuredNotBelieved) {
  Links links;
  EXPECT_EQ(links.find(1), nullptr);
  EXPECT_EQ(links.move_s(1, 1e9), 0);
  const double unknown = links.call_s(1);
  links.assume_gateways(2);
  EXPECT_GT(links.call_s(1), unknown);
  links.round_trip(1, 1e-6);
  EXPECT_LT(links.call_s(1), unknown);  // and then nobody need assume anything
  links.carried(1, 1 << 10, 1, 0);
  EXPECT_EQ(links.move_s(1, 1e9), 0);  // too small to tell
  links.carried(1, 100'000'000, 1, 0);
  EXPECT_DOUBLE_EQ(links.move_s(1, 1e9), 10);
  links.carried(1, 200'000'000, 1, 0);
  EXPECT_LT(links.move_s(1, 1e9), 10);
  EXPECT_GT(links.move_s(1, 1e9), 5);
}

}  // namespace
}  // namespace omig::cluster
