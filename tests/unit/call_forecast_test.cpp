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

  double foreseen_waits() const {
    cluster::Candidate candidate;
    foresee_calls(rooms_.daemon, process_, nullptr, &candidate);
    return candidate.calls_per_s;
  }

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

}  // namespace
}  // namespace omig
