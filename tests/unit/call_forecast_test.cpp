// SPDX-License-Identifier: Apache-2.0
#include "homed/sched/call_forecast.h"

#include <fmt/format.h>
#include <gtest/gtest.h>

#include "homed/process/sampling.h"
#include "homed/rooms.h"
#include "tests/unit/temporary_directory.h"

namespace omig {
namespace {

class CallForecast : public testing::Test {
 protected:
  Config config() const {
    Config config;
    config.state_dir = config.kept_dir = directory_.path();
    return config;
  }

  void scan(u64 cpu_ticks, u64 reads, u64 bytes) {
    ProcStat stat;
    stat.state = 'S';
    stat.threads = 1;
    stat.cpu_ticks = cpu_ticks;
    take_sample(process_, stat, fmt::format("rchar: {}\nsyscr: {}\n", bytes, reads), rooms_.daemon.processes.decay,
                scanned_ms_ += 100);
  }

  // It makes 10,000 small reads in each second of CPU time.
  void scan_small_reader(u64 cpu_ticks) {
    for (const u64 ticks : {cpu_ticks - 20, cpu_ticks - 10, cpu_ticks}) scan(ticks, 100 * ticks, 400 * ticks);
  }

  double foreseen_waits(const cluster::Program* known = nullptr, i64 age_ms = 0) const {
    cluster::Candidate candidate;
    candidate.age_ms = age_ms;
    foresee_calls(rooms_.daemon, process_, known, &candidate);
    return candidate.calls_per_s;
  }

  Process& process() { return process_; }

 private:
  test::TemporaryDirectory directory_;
  Rooms rooms_{config(), Credentials(directory_.path(), "node1"), true};
  Process process_;
  i64 scanned_ms_ = now_ms() - 1'000;
};

TEST_F(CallForecast, MessagesBeforeTheFirstScanCountUntilTheProcessHasRunSince) {
  scan(1, 128, 512);
  scan(1, 128, 512);
  EXPECT_GT(foreseen_waits(), 10'000);
  scan(8, 128, 512);
  EXPECT_EQ(foreseen_waits(), 0);
}

TEST_F(CallForecast, TheLargeReadsOfAStartAreNoMessages) {
  scan(1, 128, 1 << 20);
  scan(1, 128, 1 << 20);
  EXPECT_EQ(foreseen_waits(), 0);
}

TEST_F(CallForecast, SmallReadsKeepAProcessFromATrialOnlyAtFirst) {
  scan_small_reader(100);
  EXPECT_GT(foreseen_waits(), 10'000);
  scan_small_reader(300);
  EXPECT_EQ(foreseen_waits(), 0);
  process().stream_use = StreamUse::busy_stage;
  EXPECT_GT(foreseen_waits(), 5'000);
}

TEST_F(CallForecast, TheCountOfItsProgramReplacesSmallReads) {
  scan_small_reader(100);
  cluster::Program known{.cpu_ms = 1'000, .calls_per_s = 30};
  EXPECT_GT(foreseen_waits(&known, kShown_ms), 10'000);
  known.was_away = true;
  EXPECT_EQ(foreseen_waits(&known, kShown_ms), 30);
  process().threads = 2;
  EXPECT_GT(foreseen_waits(&known, kShown_ms), 10'000);
}

TEST_F(CallForecast, ItsOwnCountReplacesSmallReadsUnlessItsVisitHasLagged) {
  scan_small_reader(300);
  process().moves = process().moves_when_counted = 2;
  process().waits_per_cpu_s = 30;
  EXPECT_EQ(foreseen_waits(), 30);
  process().stay.times = 1;
  EXPECT_GT(foreseen_waits(), 10'000);
}

}  // namespace
}  // namespace omig
