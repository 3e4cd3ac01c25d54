// SPDX-License-Identifier: Apache-2.0
// How the scheduler follows programs whose behaviour changes.
#include <gtest/gtest.h>

#include "lib/cluster/phases.h"
#include "lib/cluster/programs.h"

namespace omig::cluster {
namespace {

constexpr PhaseDetector::Interval kBurstOfCalls{.calls = {.waits = 50'000}, .cpu_s = 0.1};

void compute_for(PhaseDetector& phases, int tenths, double waits_in_each = 1) {
  for (int i = 0; i < tenths; ++i) phases.sample({.calls = {.waits = waits_in_each}, .cpu_s = 0.1}, 9'000);
}

TEST(Phases, ABurstIsForgottenSoonAfterItsEnd) {
  for (const PhaseDetector::Interval& burst : {kBurstOfCalls, {.cpu_s = 0.1, .system_s = 0.05}}) {
    PhaseDetector phases;
    phases.sample(burst, 1'000);
    compute_for(phases, 1);
    EXPECT_FALSE(phases.quiet_rates());
    compute_for(phases, 1);
    EXPECT_NEAR(phases.quiet_rates().value_or(Calls()).waits, 10, 0.01);
    EXPECT_TRUE(phases.has_calmed_since(1'000));
    EXPECT_FALSE(phases.has_calmed_since(1'001));
  }
}

TEST(Phases, RegularBurstsAreExpectedUnlessTheyAreFarApart) {
  for (const int tenths : {8, 30}) {
    PhaseDetector phases;
    for (int round = 0; round < 2; ++round) {
      phases.sample(kBurstOfCalls, 0);
      compute_for(phases, tenths);
    }
    EXPECT_EQ(phases.quiet_rates().has_value(), tenths == 30);
  }
}

TEST(Phases, ALargeProcessWaitsAsLongAsItsMoveWouldTake) {
  PhaseDetector phases;
  for (int second = 1; second <= 5; ++second) {
    phases.sample({.cpu_s = 1}, 0, u64{1} << 30);
    EXPECT_EQ(phases.quiet_rates().has_value(), second == 5);
  }
}

TEST(Phases, CallsAroundTheThresholdAreNoChange) {
  PhaseDetector phases;
  compute_for(phases, 1, 250);
  compute_for(phases, 9, 150);
  EXPECT_TRUE(phases.quiet_rates());
  EXPECT_FALSE(phases.has_calmed_since(0));
}

TEST(Phases, CallsThatHomeCannotSeeGetOneMoreTrial) {
  PhaseDetector phases;
  for (int visit = 1; visit <= 3; ++visit) {
    phases.note_return();
    compute_for(phases, 5);
    EXPECT_EQ(phases.has_calmed_away(), visit == 1);
    EXPECT_EQ(phases.quiet_rates().has_value(), visit < 3);
  }
}

TEST(Phases, AWorkerThatFetchesItsTasksAfterACostlyStartGetsThatTrialToo) {
  for (const double waits_in_each : {30, 120}) {
    PhaseDetector phases;
    phases.note_return();
    compute_for(phases, 5, waits_in_each);
    EXPECT_EQ(phases.has_calmed_away(), waits_in_each == 30);
  }
}

TEST(Phases, OneLoopOfCallsIsSoonOutweighedInTheHistory) {
  const Program loop{.cpu_ms = 500, .calls_per_s = 2e6};
  const Program computation{.cpu_ms = 500, .calls_per_s = 50};
  Programs programs;
  programs.ended("python3", loop, 0);
  EXPECT_FALSE(has_unlike_calls(loop, *programs.find("python3")));
  EXPECT_TRUE(has_unlike_calls(computation, *programs.find("python3")));
  for (int run = 0; run < 8; ++run) programs.ended("python3", computation, 0);
  EXPECT_LT(programs.find("python3")->calls_per_s, 1'100);
}

TEST(Phases, OneBusyVisitIsWeighedAgainstOthersWithItsCommandLine) {
  const Program usual{.cpu_ms = 1'000, .calls_per_s = 50, .was_away = true};
  const Program busy{.cpu_ms = 500, .calls_per_s = 12'000, .was_away = true};
  Programs programs;
  for (int run = 0; run < 8; ++run) programs.ended_as_variant("python3", "tests", usual, 0);
  EXPECT_EQ(programs.find("tests"), nullptr);
  for (const char* const variant : {"tests", "copy"}) programs.ended_as_variant("python3", variant, busy, 0);
  EXPECT_LT(programs.find("tests")->calls_per_s, 1'000);
  EXPECT_GT(programs.find("copy")->calls_per_s, 10'000);
  for (int run = 0; run < 3; ++run) programs.ended("tests", busy, 0);
  EXPECT_GT(programs.find("tests")->calls_per_s, 6'000);
}

PlacementState two_jobs_beside(std::vector<NodeLoad> others) {
  PlacementState state{.self = {.id = 1, .runnable = 2}, .others = std::move(others)};
  state.running = {{.pid = 1, .home_id = 1, .demand = 1, .samples = 8, .age_ms = 3'000, .rss_bytes = 100 << 20}};
  return state;
}

TEST(Phases, AGrowingProcessGoesWhereItHasRoom) {
  PlacementState state = two_jobs_beside({{.id = 2, .speed = 2}, {.id = 3}});
  state.self.free_bytes = state.others[1].free_bytes = state.others[1].total_bytes = u64{8} << 30;
  state.others[0].free_bytes = state.others[0].total_bytes = 512 << 20;
  GrowthMeter growth;
  const auto target_at = [&](i64 now_ms) {
    growth.sample(u64{1} << 30, now_ms);
    state.running[0].growth_per_s = growth.bytes_per_s();
    return decide(state, 1).at(0).target_id;
  };
  growth.sample(0, 0);
  EXPECT_EQ(target_at(1'000), 3U);
  EXPECT_EQ(target_at(20'000), 2U);
}

TEST(IdleTargets, OneThatHasJustBeenTakenDeclines) {
  PlacementState state = two_jobs_beside({{.id = 2}});
  state.self.runnable = 2.4;
  MoveDecision offer = decide(state, 1).at(0);
  EXPECT_TRUE(accepts({.id = 2, .runnable = 1}, offer));
  offer.relief = offer.most_relief.value_or(0);
  EXPECT_FALSE(accepts({.id = 2, .runnable = 1}, offer));
  EXPECT_TRUE(accepts({.id = 2, .runnable = 0.4}, offer));
}

TEST(IdleTargets, LibrariesAddNothingToTheTimeOfAMove) {
  PlacementState state = two_jobs_beside({{.id = 2}});
  state.links.carried(2, 20 << 20, 1, 0);
  EXPECT_TRUE(decide(state, 1).empty());
  state.running[0].anonymous_bytes = 20 << 20;
  EXPECT_EQ(decide(state, 1).size(), 1U);
}

}  // namespace
}  // namespace omig::cluster
