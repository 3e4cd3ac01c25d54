// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include <string>

#include "homed/host/shared/scan_predictor.h"

namespace omig::host {
namespace {

// Returns a letter for each epoch: P if a pass was predicted at its load, and otherwise a dot.
std::string predictions_in(ScanPredictor& predictor, size_t epochs, bool are_passes, u64 instruction = 1) {
  constexpr u64 kView = 0x10000;
  std::string letters;
  for (; letters.size() < epochs; predictor.end_epoch()) {
    predictor.note_load(instruction, kView);
    letters += predictor.is_scan() ? 'P' : '.';
    if (are_passes) predictor.confirm(kView);
  }
  return letters;
}

TEST(ScanPredictor, ChecksEverMoreSeldom) {
  ScanPredictor predictor;
  EXPECT_EQ(predictions_in(predictor, 13, true), "..P.PP.PPPP.P");
  EXPECT_EQ(predictions_in(predictor, 3, true, 2), "..P");
}

TEST(ScanPredictor, StopsAtTheFirstCheckOnceTheProgramOnlyPolls) {
  ScanPredictor predictor;
  predictions_in(predictor, 7, true);
  EXPECT_EQ(predictions_in(predictor, 12, false), "PPPP........");
  EXPECT_EQ(predictions_in(predictor, 4, true), "..P.");
}

TEST(ScanPredictor, IgnoresTheLoadOfAHeaderInAnotherView) {
  ScanPredictor predictor;
  for (int epoch = 0; epoch < 3; ++epoch, predictor.end_epoch()) {
    predictor.note_load(1, 0x1000);
    EXPECT_FALSE(predictor.is_scan());
    predictor.note_load(1, 0x2000);
    EXPECT_EQ(predictor.is_scan(), epoch == 2);
    predictor.confirm(0x2000);
  }
}

}  // namespace
}  // namespace omig::host
