// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include "lib/cluster/refusal.h"

namespace omig::cluster {
namespace {

TEST(RefusalCode, TheCodeDecidesWhateverTheTextSays) {
  EXPECT_EQ(refusal_code("failed", "busy: it takes no guest, try again"), ErrorCode::failed);
  EXPECT_EQ(refusal_code("a code of a newer release", "busy: try again"), ErrorCode::failed);
  EXPECT_EQ(refusal_code("in vfork", "in other words"), ErrorCode::in_vfork);
}

TEST(RefusalCode, OlderReleasesAreKnownByTheirText) {
  EXPECT_EQ(refusal_code("", "busy: vfork in progress, try again"), ErrorCode::in_vfork);
  EXPECT_EQ(refusal_code("", "busy: it has just mapped a file, try again"), ErrorCode::busy);
  EXPECT_EQ(refusal_code("", "no guest 7 here"), ErrorCode::no_guest);
  EXPECT_EQ(refusal_code("", "it has ended"), ErrorCode::no_guest);
  EXPECT_EQ(refusal_code("", "node2 runs a different kernel (vdso)"), ErrorCode::unfit);
}

TEST(RefusalCode, AFileNameDoesNotMakeAProcessBusy) {
  EXPECT_EQ(refusal_code("", "device mapping 1000-2000 /dev/busy: try again"), ErrorCode::failed);
  EXPECT_EQ(refusal_code("", "not preloaded, and it cannot open /bin/busybox: Permission denied"), ErrorCode::failed);
}

TEST(RefusalCode, OnlyTheTargetsOwnCodesMakeItUnfit) {
  EXPECT_EQ(unfit_for(ErrorCode::unfit), UnfitFor::everyone);
  EXPECT_EQ(unfit_for(ErrorCode::unfit_for_user), UnfitFor::user);
  EXPECT_EQ(unfit_for(ErrorCode::unfit_for_program), UnfitFor::program);
  EXPECT_EQ(unfit_for(ErrorCode::not_now), UnfitFor::now);
  EXPECT_EQ(unfit_for(ErrorCode::busy), UnfitFor::nobody);
  EXPECT_EQ(unfit_for(ErrorCode::failed), UnfitFor::nobody);
}

}  // namespace
}  // namespace omig::cluster
