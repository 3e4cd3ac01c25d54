// SPDX-License-Identifier: Apache-2.0
// The stored history, the roster and the format of metrics, with made-up clocks.
#include <gtest/gtest.h>

#include <filesystem>

#include "lib/base/printable.h"
#include "lib/monitor/metrics.h"
#include "lib/monitor/roster.h"
#include "lib/monitor/series.h"
#include "lib/monitor/timeline.h"
#include "lib/os/file.h"
#include "tests/unit/temporary_directory.h"

namespace omig::monitor {
namespace {

using Texts = std::vector<std::string>;

TEST(Printable, ReplacesControlsAndMalformedBytesAndCutsBetweenCharacters) {
  EXPECT_EQ(printable("a\n\x1b[2J\x7f\xc2\x9b"), "a??[2J???");
  EXPECT_EQ(printable("\xc3\xa4\xe2\x82\xac\xf0\x9f\x99\x82"), "\xc3\xa4\xe2\x82\xac\xf0\x9f\x99\x82");
  EXPECT_EQ(printable("\xc0\xaf \xed\xa0\x80 \xff \xe2\x82"), "?? ??? ? ??");
  EXPECT_EQ(printable("a\xe2\x82\xac", 3), "a");
}

TEST(RecordLog, HasTheDocumentedFormat) {
  const test::TemporaryDirectory dir;
  RecordLog(dir / "log").append("123456789");
  EXPECT_EQ(read_file(dir / "log"), std::string("\xffOH\x01\x09\0\0\0\x26\x39\xf4\xcb", 12) + "123456789");
}

TEST(RecordLog, LosesOnlyTheRecordThatIsDamaged) {
  const test::TemporaryDirectory dir;
  constexpr size_t kRecordBytes = 12 + 3;
  const Texts records{"one", "two", "six"};
  RecordLog log(dir / "log");
  log.rewrite(records);
  const std::string whole = read_file(dir / "log");
  testing::internal::CaptureStderr();
  for (size_t at = 0; at < whole.size(); ++at) {
    const auto hit = static_cast<std::ptrdiff_t>(at / kRecordBytes);
    std::string damaged = whole;
    damaged[at] = static_cast<char>(~damaged[at]);
    write_file_in_place(dir / "log", damaged);
    Texts expected = records;
    expected.erase(expected.begin() + hit);
    EXPECT_EQ(log.read(), expected) << "byte " << at << " is changed";

    write_file_in_place(dir / "log", whole.substr(0, at));
    log.append("new");
    expected.assign(records.begin(), records.begin() + hit);
    expected.emplace_back("new");
    EXPECT_EQ(log.read(), expected) << "cut at " << at;
  }
  EXPECT_NE(testing::internal::GetCapturedStderr().find("15 bytes are damaged"), std::string::npos);
}

constexpr i64 kMidnight_s = 20'000 * i64{86'400};

Row row_at(i64 time_s, float load) { return {kMidnight_s + time_s, {{.node = 1, .load = load}}}; }

TEST(LoadHistory, AveragesStepsAndLeavesGaps) {
  const test::TemporaryDirectory dir;
  LoadHistory history(dir.path());
  history.add({kMidnight_s, {{7, 2, 500, 250, 1, 10, 20}, {.node = 1, .load = 1}}});
  history.add(row_at(9, 2));
  history.add(row_at(30, 5));
  const auto point = [](i64 time_s, double load) { return nlohmann::json{kMidnight_s + time_s, load, 0, 0, 0, 0, 0}; };
  EXPECT_EQ(history.hour().points(1, kMidnight_s + 31), nlohmann::json::array({point(0, 1.5), point(30, 5)}));
  EXPECT_EQ(history.hour().points(7, kMidnight_s + 31), nlohmann::json::array({{kMidnight_s, 1, .5, .25, 10, 20, 2}}));
  EXPECT_EQ(history.hour().points(1, kMidnight_s + 3'620), nlohmann::json::array({point(30, 5)}));
  history.add(row_at(5, 9));  // The clock is set back.
  history.add(row_at(15, 8));
  EXPECT_EQ(history.hour().points(1, kMidnight_s + 40), nlohmann::json::array({point(0, 9), point(10, 8)}));
}

TEST(LoadHistory, KeepsADayInBoundedSpaceAcrossRestarts) {
  const test::TemporaryDirectory dir;
  constexpr i64 kEnd_s = 3 * 86'400 + 120;
  constexpr size_t kRowBytes = 12 + 8 + sizeof(Sample);
  LoadHistory history(dir.path());
  for (i64 time_s = 0; time_s <= kEnd_s; time_s += 10) history.add(row_at(time_s, static_cast<float>(time_s % 1000)));
  EXPECT_LE(std::filesystem::file_size(dir / "hour"), 2 * 360 * kRowBytes);
  EXPECT_LE(std::filesystem::file_size(dir / "day"), 2 * 288 * kRowBytes);
  LoadHistory restarted(dir.path());
  restarted.load();
  EXPECT_EQ(restarted.hour().points(1, kMidnight_s + kEnd_s).size(), 360U);
  EXPECT_EQ(restarted.day().points(1, kMidnight_s + kEnd_s).size(), 289U);
  EXPECT_EQ(restarted.day().points(1, kMidnight_s + kEnd_s), history.day().points(1, kMidnight_s + kEnd_s));
}

TEST(Timeline, KeepsOpenStaysAndTheNewestInBoundedSpace) {
  const test::TemporaryDirectory dir;
  Timeline timeline(dir / "timeline");
  Stay open{.home = "a", .pid = 5, .uid = 0, .command = std::string(9'999, 'x'), .from = "b", .freeze_ms = 1.5};
  timeline.put(open);
  Stay last;
  for (size_t i = 0; i < 2 * Timeline::kMaxStays + 10; ++i) timeline.put(last = {.pid = 6, .ended_ms = 1});
  timeline.erase(last.id);
  EXPECT_LT(RecordLog(dir / "timeline").read().size(), Timeline::kMaxStays + 20);
  Timeline restarted(dir / "timeline");
  restarted.load();
  EXPECT_EQ(restarted.stays().size(), Timeline::kMaxStays - 1);
  EXPECT_EQ(to_json(restarted.stays().at(open.id)), to_json(open));
  EXPECT_EQ(open.command.size(), 160U);
  Stay next;
  restarted.put(next);
  EXPECT_EQ(next.id, last.id + 1);
}

class RosterTest : public testing::Test {
 protected:
  RosterTest() {
    restart();
    run(1, true);
  }

  void restart() {
    window_ = {};
    roster_.emplace(dir_ / "roster").load();
  }

  // Lets time pass, with or without news of node2. Returns what the roster has reported.
  std::string run(int seconds, bool with_news) {
    std::string events;
    for (int i = 0; i < seconds; ++i) {
      moment_.now_ms += 1000;
      ++node_.seq;
      if (with_news) window_.merge(node_, 0, moment_.now_ms);
      window_.forget_old(moment_.now_ms);
      for (const Member& member : roster_->update(window_, moment_))
        events += member.entry.name + (member.state == Member::State::up ? " back;" : " lost;");
    }
    return events;
  }

  test::TemporaryDirectory dir_;
  cluster::NodeEntry node_{{.id = 2}, "node2"};
  cluster::Window window_;
  Roster::Moment moment_{.cluster = "ours", .belongs = [](const cluster::NodeEntry&) { return true; }};
  std::optional<Roster> roster_;
};

TEST_F(RosterTest, ALossIsReportedOnceAndOutlastsGossipAndRestarts) {
  EXPECT_EQ(run(10, false), "");
  EXPECT_EQ(run(1, false), "node2 lost;");
  EXPECT_EQ(run(700, false), "");
  ASSERT_TRUE(window_.all().empty());
  restart();
  EXPECT_EQ(run(60, false), "");
  EXPECT_EQ(roster_->members().at("node2").state, Member::State::lost);
  EXPECT_EQ(run(5, true), "node2 back;");
}

TEST_F(RosterTest, ANodeThatFailedWhileThisOneWasDownIsLost) {
  restart();
  EXPECT_EQ(run(30, false), "");
  EXPECT_EQ(run(5, false), "node2 lost;");
}

TEST_F(RosterTest, LeavingOrOneUnansweredRequestOrOurOwnStallIsNoLoss) {
  window_.suspect(2);
  EXPECT_EQ(run(8, false), "");
  moment_.now_ms += 60'000;
  EXPECT_EQ(run(2, false), "");
  EXPECT_EQ(run(9, true), "");
  window_ = {};
  EXPECT_EQ(run(60, false), "");
  EXPECT_TRUE(roster_->members().empty());
}

TEST_F(RosterTest, AForgottenNodeIsNotReportedAgain) {
  EXPECT_FALSE(roster_->forget("node2"));
  run(20, false);
  EXPECT_TRUE(roster_->forget("2"));
  EXPECT_EQ(run(700, false), "");
  EXPECT_TRUE(roster_->members().empty());
}

TEST_F(RosterTest, ALostNodeIsDroppedWhenItNoLongerBelongs) {
  run(700, false);
  moment_.cluster = "another";
  run(1, false);
  EXPECT_TRUE(roster_->members().empty());
  run(1, true);
  EXPECT_EQ(run(700, false), "node2 lost;");
  moment_.belongs = [](const cluster::NodeEntry&) { return false; };
  run(1, false);
  EXPECT_TRUE(roster_->members().empty());
}

TEST(NodeActivity, TravelsInGossipAndCannotSpoilAnEntry) {
  cluster::NodeEntry entry{{.id = 2}, "node2", *Endpoint::parse("192.0.2.1:7946")};
  EXPECT_FALSE(cluster::entry_from_json(to_json(entry)).value().activity.traffic);
  entry.activity = {{{10, 20}}, {{1, 3}}, true};
  nlohmann::json json = to_json(entry);
  EXPECT_EQ(to_json(cluster::entry_from_json(json).value()), json);
  json["receive_bytes_per_s"] = -1;
  json["guest_homes"].push_back("nonsense");
  for (int id = 2; id < 100; ++id) json["guest_homes"].push_back({{"id", id}, {"guests", 1}});
  const cluster::NodeActivity taken = cluster::entry_from_json(json).value().activity;
  EXPECT_FALSE(taken.traffic);
  EXPECT_EQ(taken.guest_homes.size(), cluster::kMaxGuestHomes);
}

TEST(Metrics, EscapeLabelsAndAccumulateBuckets) {
  Histogram histogram({0.5, 1});
  for (const double value : {0.5, 0.75, 8.0}) histogram.observe(value);
  Metrics metrics;
  metrics.gauge("a", "A.").sample(24'000'000'000, {{"peer", "x\"} 1\n\\\xff"}});
  metrics.histogram("b", "B.", histogram);
  EXPECT_EQ(metrics.text(), R"(# HELP omig_a A.
# TYPE omig_a gauge
omig_a{peer="x\"} 1?\\?"} 24000000000
# HELP omig_b B.
# TYPE omig_b histogram
omig_b_bucket{le="0.5"} 1
omig_b_bucket{le="1"} 2
omig_b_bucket{le="+Inf"} 3
omig_b_sum 9.25
omig_b_count 3
)");
}

}  // namespace
}  // namespace omig::monitor
