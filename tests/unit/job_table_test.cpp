// SPDX-License-Identifier: Apache-2.0
#include "lib/monitor/job_table.h"

#include <gtest/gtest.h>

#include <nlohmann/json.hpp>

namespace omig::monitor {
namespace {

class Jobs : public testing::Test {
 protected:
  u64 start(pid_t pid, pid_t parent = 1, uid_t uid = 7) {
    const u64 id = table.begin({.uid = uid, .pid = pid, .is_declared = true});
    table.join(pid, {.job = id, .parent = parent}, 0);
    return id;
  }
  void add_child(pid_t pid, pid_t parent) { table.join(pid, {.job = table.member(parent)->job, .parent = parent}, 0); }
  u64 cpu_us(u64 id) { return table.job(id)->usage.total_cpu_us(); }
  static MemberSample gone(pid_t pid) { return {.pid = pid, .has_ended = true}; }
  static std::string held_back(const JobUsage& usage) { return usage.describe_obstacles()["held_back"]; }

  JobTable table{"home"};
};

TEST_F(Jobs, TimeThatPassesThroughParentsCountsOnce) {
  const u64 id = start(10);
  add_child(11, 10);
  add_child(12, 11);
  table.count({{10, 1, 5, 0}, {11, 10, 20, 0}, {12, 11, 300, 0}}, 0);
  EXPECT_EQ(cpu_us(id), 325U);
  table.count({{10, 1, 6, 4'320}, gone(11), gone(12)}, 0);
  EXPECT_EQ(cpu_us(id), 4'326U);
}

TEST_F(Jobs, AChildMayBeReapedLateOrNever) {
  const u64 id = start(10);
  add_child(11, 10);
  table.count({{10, 1, 0, 50}, {11, 10, 300, 0, true}}, 0);
  table.count({{10, 1, 0, 350}}, 0);
  EXPECT_EQ(cpu_us(id), 350U);
  add_child(12, 10);
  table.count({gone(10), {12, 1, 1'000, 0}}, 0);
  EXPECT_TRUE(table.recent().empty());
  table.count({gone(12)}, 99);
  EXPECT_EQ(cpu_us(id), 1'350U);
  EXPECT_EQ(table.job(id)->last_exit_ms, 99);
}

TEST_F(Jobs, AChildThatWasNeverReapedHidesNoOtherTime) {
  const u64 id = start(10);
  add_child(11, 10);
  add_child(12, 11);
  table.count({{11, 10, 1'000, 0}, {12, 11, 400'000, 0, true}}, 0);
  table.count({gone(11)}, 0);
  for (const u64 children_us : {101'000U, 201'000U}) table.count({{10, 1, 0, children_us}}, 0);
  EXPECT_EQ(cpu_us(id), 601'000U);
}

TEST_F(Jobs, ChildrenThatAreReapedAfterTheLastSampleOfTheirParentCountOnce) {
  const u64 id = start(10);
  add_child(11, 10);
  for (const pid_t pid : {12, 13}) add_child(pid, 11);
  table.count({{12, 11, 409'000, 0, true}, {13, 11, 900'000, 0, true}}, 0);
  table.count({{10, 1, 0, 400'000}, gone(11)}, 0);
  EXPECT_EQ(cpu_us(id), 1'309'000U);
  table.count({{10, 1, 0, 1'300'000}}, 0);  // As a subreaper, it has reaped the other one itself.
  EXPECT_EQ(cpu_us(id), 1'309'000U);
}

TEST_F(Jobs, AProcessMayBeginSeveralJobs) {
  table.begin({.pid = 10, .start_ticks = 1});
  const u64 outer = table.begin({.pid = 10, .start_ticks = 2});
  table.begin({.pid = 11, .start_ticks = 2});
  const u64 inner = table.begin({.pid = 10, .start_ticks = 2});
  EXPECT_EQ(table.jobs_begun_by(10), (std::set{outer, inner}));
}

TEST_F(Jobs, AProxyIsNoJobButALaterProcessWithItsPidIs) {
  table.join(11, {.job = table.begin({.uid = 7, .pid = 11, .start_ticks = 5, .proxy = 10, .is_declared = true})}, 0);
  for (const u64 start_ticks : {5U, 6U}) {
    table.join(10, {.job = table.begin({.uid = 7, .pid = 10, .start_ticks = start_ticks})}, 0);
    table.count({gone(10)}, 0);
    EXPECT_EQ(table.forgotten().at(7).jobs, start_ticks - 5);
  }
}

TEST_F(Jobs, AnInnerJobIsNoPartOfTheOuterOne) {
  const u64 outer = start(10);
  add_child(11, 10);
  table.count({{11, 10, 3, 0}}, 0);
  const u64 inner = start(11, 10);
  table.count({{10, 1, 0, 503}, {11, 10, 103, 400, true}}, 0);
  EXPECT_EQ(cpu_us(outer), 3U);
  EXPECT_EQ(cpu_us(inner), 500U);
}

TEST_F(Jobs, AReportReplacesWhatTheHostHasToldAndCountsOnlyForItsUser) {
  const u64 id = start(10);
  table.member(10)->unreported = {.cpu_us = {{"there", 40}}};
  table.report(8, {10}, {.cpu_us = {{"there", 9'000}}});
  table.report(7, {99, 10}, {.cpu_us = {{"there", 1}}});
  EXPECT_EQ(table.member(10)->unreported.total_cpu_us(), 40U);
  table.report(7, {10}, {.cpu_us = {{"there", 50}}});
  table.count({gone(10)}, 0);
  EXPECT_EQ(cpu_us(id), 51U);
}

TEST_F(Jobs, OldJobsOfTheBusiestUserAreKeptOnlyAsASum) {
  const u64 rare = start(10, 1, 8);
  table.count({gone(10)}, 0);
  for (size_t i = 0; i < JobTable::kMostRecent + 99; ++i) {
    start(10);
    table.count({{10, 1, 2, 0, true}}, 0);
  }
  EXPECT_EQ(table.jobs().size(), JobTable::kMostRecent);
  EXPECT_NE(table.job(rare), nullptr);
  EXPECT_EQ(table.forgotten().at(7).jobs, 100U);
  EXPECT_EQ(table.forgotten().at(7).usage.total_cpu_us(), 200U);
}

TEST_F(Jobs, ReportsAreBoundedAndMayBeNonsense) {
  for (const char* text : {"null", "[1]", R"({"cpu_us":{"a":-1,"b":"x"},"waits":{"c":3},"moves":{}})"})
    EXPECT_EQ(JobUsage::from_report(nlohmann::json::parse(text)).total_cpu_us(), 0U);
  JobUsage many{.waits = {{"!longest", {9, 1}}}};
  for (int i = 0; i < 300; ++i) many.waits[std::to_string(i)].us = many.cpu_us[std::to_string(i)] = 1;
  const JobUsage taken = JobUsage::from_report(many.to_report());
  EXPECT_EQ(taken.cpu_us.size(), JobUsage::kMostNodes);
  EXPECT_EQ(taken.waits.size(), JobUsage::kMostCauses);
  EXPECT_TRUE(taken.waits.contains("!longest"));
}

TEST_F(Jobs, OnlyLargeCausesAreNamed) {
  JobUsage usage{.cpu_us = {{"home", 10'000'000}}, .waits = {{"read", {500'000, 900}}}};
  EXPECT_EQ(held_back(usage), "");
  usage.uncrowded_us = 9'000'000;
  EXPECT_EQ(held_back(usage), "it had too little parallel work to need another node");
  usage.add({.waits = {{"mkdir", {1'500'000, 70}}}, .stayed_us = {{{"db", "it uses io_uring"}, 3'000'000}}});
  EXPECT_EQ(held_back(usage),
            "db computed 3.0 s at home: it uses io_uring; "
            "its programs waited about 2.0 s for home, longest in mkdir (70 round trips)");
}

}  // namespace
}  // namespace omig::monitor
