// SPDX-License-Identifier: Apache-2.0
// What is remembered of programs, and what that makes of a new process.
#include <gtest/gtest.h>

#include "lib/cluster/programs.h"
#include "lib/cluster/start.h"
#include "lib/cluster/usual_demand.h"
#include "lib/cluster/stored_programs.h"
#include "lib/image/ledger.h"

namespace omig::cluster {
namespace {

Program run(double life_ms, double cpu_ms, double demand) {
  Program p;
  p.life_ms = life_ms;
  p.cpu_ms = cpu_ms;
  p.demand = demand;
  return p;
}

TEST(Programs, WhatComputesIsPlacedAtOnceWhatIsShortOrWaitsNever) {
  Programs programs;
  EXPECT_EQ(start_wish(programs.find("cc1")), StartWish::after_a_while);
  for (int i = 0; i < 3; ++i) {
    programs.ended("cc1", run(900, 700, 1), i);
    programs.ended("true", run(3, 3, 1), i);
    // Looked runnable while the node was crowded, and used 4 ms of nearly a second.
    programs.ended("sh", run(900, 4, 1), i);
    programs.ended("server", run(60'000, 900, 0.02), i);
  }
  EXPECT_EQ(start_wish(programs.find("cc1")), StartWish::at_once);
  EXPECT_EQ(start_wish(programs.find("true")), StartWish::never);
  EXPECT_EQ(start_wish(programs.find("sh")), StartWish::never);
  EXPECT_EQ(start_wish(programs.find("server")), StartWish::never);
  EXPECT_TRUE(waits_mostly(programs.find("sh")));
  EXPECT_FALSE(waits_mostly(programs.find("true")));
  EXPECT_FALSE(waits_mostly(programs.find("unknown")));
}

TEST(Programs, AProcessWithoutCpuTimeIsExpectedToWaitUnlessItsProgramComputes) {
  Programs programs;
  EXPECT_TRUE(is_expected_to_wait(programs.find("sh"), 0));
  programs.ended("sh", run(3, 3, 1), 0);
  EXPECT_TRUE(is_expected_to_wait(programs.find("sh"), 0));
  EXPECT_FALSE(is_expected_to_wait(programs.find("sh"), 10));
  for (int i = 0; i < 2; ++i) programs.ended("cc1", run(900, 700, 1), i);
  EXPECT_FALSE(is_expected_to_wait(programs.find("cc1"), 0));
}

TEST(Programs, TheNewerRunsCountMore) {
  Programs programs;
  for (int i = 0; i < 10; ++i) programs.ended("p", run(1'000, 1'000, 1), i);
  EXPECT_DOUBLE_EQ(programs.find("p")->life_ms, 1'000);
  for (int i = 0; i < 13; ++i) programs.ended("p", run(10, 10, 1), i);
  EXPECT_LT(programs.find("p")->life_ms, 50);
  EXPECT_EQ(start_wish(programs.find("p")), StartWish::never);
}

TEST(Programs, TheOneThatNobodyUsesMakesRoom) {
  Programs programs(2);
  programs.ended("a", run(1, 1, 1), 1);
  programs.ended("b", run(1, 1, 1), 2);
  programs.ended("a", run(1, 1, 1), 3);
  programs.ended("c", run(1, 1, 1), 4);
  EXPECT_EQ(programs.size(), 2u);
  EXPECT_EQ(programs.find("b"), nullptr);
  EXPECT_NE(programs.find("a"), nullptr);
}

TEST(Programs, WhatCallsHomeMuchStartsAtHomeEvenInACrowd) {
  const auto step_for = [](double calls_per_s) {
    Program p = run(3'000, 2'500, 1);
    p.calls_per_s = calls_per_s;
    p.runs = 3;
    StartView view;
    view.home.id = 1;
    view.home.cpus = 1;
    view.home.runnable = 2;
    NodeLoad idle = view.home;
    idle.id = 2;
    idle.runnable = 0;
    view.known = {idle};
    view.job = start_candidate(&p, 100, 1);
    return next_step(view, 1).kind;
  };
  EXPECT_EQ(step_for(0), StartStep::Kind::offer);
  EXPECT_EQ(step_for(20'000), StartStep::Kind::here);
}

TEST(Programs, AVeryShortOneLeavesOnlyALongQueue) {
  Programs programs;
  for (int i = 0; i < 3; ++i) programs.ended("cc1", run(600, 30, 1), i);
  EXPECT_EQ(start_wish(programs.find("cc1")), StartWish::at_once);
  const auto step_beside = [&](double runnable) {
    StartView view{.home = {.id = 1, .runnable = runnable}, .known = {{.id = 2}}};
    view.job = start_candidate(programs.find("cc1"), 100, 1);
    return next_step(view, 1).kind;
  };
  EXPECT_EQ(step_beside(1), StartStep::Kind::here);
  EXPECT_EQ(step_beside(3), StartStep::Kind::offer);
}

// Half of a CPU is a slow one, and an idle one is free none the less.
TEST(Programs, NodesWithLessThanACpuAreAsked) {
  StartView view;
  view.home.id = 1;
  view.home.cpus = 0.4;
  view.home.runnable = 1;
  NodeLoad idle = view.home;
  idle.id = 2;
  idle.runnable = 0;
  view.known = {idle};
  view.job = start_candidate(nullptr, 100, 1);
  const StartStep step = next_step(view, 1);
  ASSERT_EQ(step.kind, StartStep::Kind::offer);
  EXPECT_TRUE(accepts(idle, step.offer));
  idle.runnable = 1;
  EXPECT_FALSE(accepts(idle, step.offer));
}

TEST(ProgramCalls, AMeasurementReplacesTheEstimateAndFadesAtHome) {
  Programs programs;
  programs.ended("cc", {.calls_per_s = 50}, 0);
  programs.ended("cc", {.calls_per_s = 900, .was_away = true}, 0);
  EXPECT_EQ(programs.find("cc")->calls_per_s, 900);
  programs.ended("cc", {.calls_per_s = 50}, 0);
  EXPECT_NEAR(programs.find("cc")->calls_per_s, 810, 1);
  programs.ended("cc", {.calls_per_s = 20, .was_away = true}, 0);
  EXPECT_EQ(programs.find("cc")->calls_per_s, 20);
}

// A pool's resource tracker has the workers' executable, and ends after them.
TEST(ProgramCalls, AShortVisitRaisesThemInProportionToItsTime) {
  Programs programs;
  for (int worker = 0; worker < 4; ++worker) programs.ended("python", {.cpu_ms = 5'000, .calls_per_s = 100}, 0);
  programs.ended("python", {.cpu_ms = 250, .calls_per_s = 8'100, .was_away = true}, 0);
  EXPECT_NEAR(programs.find("python")->calls_per_s, 500, 10);
  for (int run = 0; run < 12; ++run)
    programs.ended("python", {.cpu_ms = 250, .calls_per_s = 8'100, .was_away = true}, 0);
  EXPECT_GT(programs.find("python")->calls_per_s, 4'000);
}

TEST(ProgramCalls, TrialsThatKeepFailingBecomeRarerUntilOneSucceeds) {
  Programs programs;
  const auto runs_until_next_trial = [&] {
    for (int together = 0; together < 6; ++together) programs.ended("sum", {.calls_per_s = 4000, .was_away = true}, 0);
    int runs = 0;
    for (; programs.find("sum")->calls_per_s > 1000; ++runs) programs.ended("sum", {}, 0);
    return runs;
  };
  const int first = runs_until_next_trial();
  EXPECT_LT(first, 20);
  EXPECT_GT(runs_until_next_trial(), 3 * first);
  EXPECT_GT(runs_until_next_trial(), 12 * first);
  programs.ended("sum", {.calls_per_s = 10, .was_away = true}, 0);
  EXPECT_LE(runs_until_next_trial(), first);
}

TEST(UsualDemand, ALastWaitCountsOnlyInARunThatHasMostlyWaited) {
  UsualDemand compiler, driver;
  for (const double demand : {1, 1, 1}) compiler.sample(demand);
  for (const double demand : {1, 0, 0}) driver.sample(demand);
  EXPECT_EQ(compiler.sample(0), 0.75);
  EXPECT_EQ(driver.sample(0), 0);
}

TEST(ProgramCalls, HalfSpeedOnAnIdleNodeBeatsAFifthOfACpu) {
  StartView view{.home = {.id = 1, .runnable = 4}, .known = {{.id = 2}}};
  view.links.round_trip(2, 0.85e-3);
  for (const Program& each : {Program{.calls_per_s = 1'000}, {.local_calls_per_s = 33'333}, {.bytes_per_s = 125e6}}) {
    view.job = start_candidate(&each, 100, 1);
    ASSERT_NEAR(penalty_of(view.job, 2, view.links), 2, 0.01);
    for (const double others : {4, 2}) {
      view.home.runnable = others;
      const StartStep step = next_step(view, 1);
      ASSERT_EQ(step.kind, StartStep::Kind::offer) << others;
      EXPECT_TRUE(accepts(view.known[0], step.offer));
    }
    view.home.runnable = 0;
    EXPECT_EQ(next_step(view, 1).kind, StartStep::Kind::here);
  }
}

TEST(ProgramCalls, TheLedgerHasThoseOfTheLastVisitAndNotAChilds) {
  const std::vector<image::UsageRecord> ledger{{.used = {5, 0}, .pid = 7}, image::counts_record({1, 1, 1, 1}),
                                               {.used = {5, 0}, .pid = 7}, image::memory_record({}),
                                               image::counts_record({900, 40, 3'000, 1ULL << 40}),
                                               {.pid = 8, .ancestors = {7}}, image::counts_record({2, 2, 2, 2})};
  const image::VisitCounts visit = image::last_visit(ledger, 7);
  EXPECT_EQ((std::vector{visit.cpu_ms, visit.waits, visit.local_calls, visit.bytes}),
            (std::vector<u64>{900, 40, 3'000, 1ULL << 40}));
  EXPECT_EQ(image::last_visit(ledger, 9).cpu_ms, 0U);
  EXPECT_EQ(image::used_elsewhere(ledger, 7).total_ns(), 10U);
}

constexpr std::string_view kStoredVersion1 = R"({"version":1,"programs":[{"name":"/bin/cc","runs":2,"life_ms":900,
  "cpu_ms":700,"demand":1,"calls_per_s":40,"local_calls_per_s":2000,"bytes_per_s":5,"rss_bytes":6,"was_away":true}]})";

TEST(StoredPrograms, Version1IsReadAndWrittenAgain) {
  const Programs programs = load_programs(store_programs(load_programs(kStoredVersion1).value())).value();
  const Program* const cc = programs.find("/bin/cc");
  ASSERT_EQ(start_wish(cc), StartWish::at_once);
  EXPECT_EQ(cc->calls_per_s, 40);
  EXPECT_EQ(cc->local_calls_per_s, 2000);
  EXPECT_TRUE(cc->was_away);
}

TEST(StoredPrograms, DamageIsRefused) {
  for (size_t size = 0; size < kStoredVersion1.size(); ++size)
    EXPECT_FALSE(load_programs(kStoredVersion1.substr(0, size))) << size;
  for (const char* text : {"[]", "7", R"({"version":2,"programs":[]})", R"({"version":1,"programs":{}})"})
    EXPECT_FALSE(load_programs(text)) << text;
  EXPECT_EQ(load_programs(R"({"version":1,"programs":[1,null,[],{}]})").value().size(), 0U);
  for (const char* figure : {"-1", "1e300", "null", "\"700\""}) {
    std::string text(kStoredVersion1);
    EXPECT_EQ(load_programs(text.replace(text.find("700"), 3, figure)).value().size(), 0U) << figure;
  }
}

TEST(StoredPrograms, TheLatestAreKeptWithinTheBounds) {
  for (const size_t length : {1, 4'000}) {
    Programs programs(1'200);
    for (int i = 0; i < 1'200; ++i) programs.ended(std::to_string(i) + '\xff' + std::string(length, 'x'), {}, i);
    programs.ended("latest", {}, 1'200);
    const std::string text = store_programs(programs);
    EXPECT_LE(text.size(), kMostStoredProgramsBytes);
    const Programs loaded = load_programs(text).value();
    EXPECT_LE(loaded.size(), 1'000U);
    EXPECT_EQ(loaded.names_by_last_use().at(0), "latest");
  }
}

TEST(ServingLoad, LeavesTheNextProcessWhatIsReallyLeft) {
  const double load = load_of_serving(2, 3, 4);
  EXPECT_DOUBLE_EQ(4 / (3 + load + 1), (4.0 - 2) / (3 + 1));
  EXPECT_DOUBLE_EQ(load_of_serving(1, 0, 16), 1);
  EXPECT_EQ(load_of_serving(0.01, 3, 4), 0);
}

}  // namespace
}  // namespace omig::cluster
