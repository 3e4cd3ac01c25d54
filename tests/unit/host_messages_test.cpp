// SPDX-License-Identifier: Apache-2.0
// What no lab can show: its nodes have one processor, one kernel, and no ill will.
#include <gtest/gtest.h>

#include "homed/host/platform/messages.h"

namespace omig::host {
namespace {

const Platform kPlatform{{"sse2", "avx"}, {{2, 576}}, "bytes", "notes"};
const MoveRequest kRequest{42, "node1", 1000, 10, 3, "free", kPlatform, "boot", {5, -7}};

Platform platform_with(const char* flag) {
  Platform platform = kPlatform;
  platform.cpu_flags.push_back(flag);
  return platform;
}

TEST(Platform, AFeatureMayNotBeMissing) {
  EXPECT_EQ(why_unfit(kPlatform, kPlatform, "two", false), std::nullopt);
  EXPECT_EQ(why_unfit(platform_with("bmi2"), kPlatform, "two", true), "missing CPU feature bmi2 on two");
  EXPECT_EQ(why_unfit(platform_with("hypervisor"), kPlatform, "two", false), std::nullopt);
}

TEST(Platform, OneMoreTakesTheSettingAndNoWiderRegisters) {
  EXPECT_TRUE(why_unfit(kPlatform, platform_with("bmi2"), "two", false));
  EXPECT_FALSE(why_unfit(kPlatform, platform_with("bmi2"), "two", true));
  EXPECT_TRUE(why_unfit(kPlatform, platform_with("avx512f"), "two", true));
  EXPECT_FALSE(why_unfit(kPlatform, platform_with("erms"), "two", false));
}

TEST(Platform, RegistersLieAtTheSamePlaces) {
  Platform theirs = kPlatform;
  theirs.xsave[9] = 2688;
  EXPECT_FALSE(why_unfit(theirs, kPlatform, "two", false));
  theirs.xsave[2] = 640;
  EXPECT_EQ(why_unfit(theirs, kPlatform, "two", false), "the processor of two lays out its registers differently");
}

TEST(Platform, AKernelIsKnownByItsNotesOrElseByItsBytes) {
  const auto fits = [](const char* bytes, const char* notes) {
    return !why_unfit({kPlatform.cpu_flags, kPlatform.xsave, bytes, notes}, kPlatform, "two", false);
  };
  EXPECT_TRUE(fits("other", "notes"));
  EXPECT_FALSE(fits("bytes", "other"));
  EXPECT_TRUE(fits("bytes", ""));
  EXPECT_FALSE(fits("other", ""));
}

TEST(MoveRequest, ClocksShowThereWhatTheyShowedHere) {
  MoveRequest there = kRequest;
  there.ahead = {105 - 30, 193 - 500};
  EXPECT_EQ(MoveRequest::from_json(kRequest.to_json({100, 200}), {30, 500}), there);
}

TEST(MoveRequest, NonsenseIsNone) {
  for (const char* change : {R"({"pid":0})", R"({"uid":null})", R"({"uid":4294967296})", R"({"uid":1e300})",
                             R"({"monotonic_ns":-9223372036854775808})", R"({"boottime_ns":9223372036854775807})",
                             R"({"cpu_flags":[1]})", R"({"xsave":[[2]]})", "[]"}) {
    nlohmann::json json = kRequest.to_json({100, 200});
    json.merge_patch(nlohmann::json::parse(change));
    EXPECT_FALSE(MoveRequest::from_json(json, {1, 1})) << change;
  }
}

TEST(Welcome, NonsenseIsNone) {
  const Welcome welcome{{{10, 0, 0, 2}, 4000}, {true, false}};
  EXPECT_EQ(Welcome::from_json(welcome.to_json(), 2), welcome);
  for (const char* change : {R"({"port":"x"})", R"({"port":69536})", R"({"address":1})", R"({"token":[]})"}) {
    nlohmann::json json = welcome.to_json();
    json.merge_patch(nlohmann::json::parse(change));
    EXPECT_FALSE(Welcome::from_json(json, 2)) << change;
  }
}

TEST(Welcome, OnlyFilesThatWereOfferedAreSentAndOnce) {
  EXPECT_EQ(wanted_from_json(nlohmann::json::parse("[0,2]"), 3), (std::vector<size_t>{0, 2}));
  for (const char* list : {"[3]", "[-1]", "[1,1]", "[0,1,0]", "1"})
    EXPECT_FALSE(wanted_from_json(nlohmann::json::parse(list), 3)) << list;
}

}  // namespace
}  // namespace omig::host
