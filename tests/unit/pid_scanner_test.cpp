// SPDX-License-Identifier: Apache-2.0
#include "homed/process/pid_scanner.h"

#include <gtest/gtest.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <csignal>

#include "homed/process/churn.h"
#include "lib/os/cpu_clock.h"

namespace omig {
namespace {

// The scanner sees stopped children as the only processes that are not ours. Time is simulated.
class PidScannerTest : public testing::Test {
 protected:
  void TearDown() override {
    for (const pid_t child : children_) {
      kill(child, SIGKILL);
      waitpid(child, nullptr, 0);
    }
  }

  pid_t start_stopped_child() {
    const pid_t child = fork();
    if (child == 0)
      for (;;) raise(SIGSTOP);
    waitpid(child, nullptr, WUNTRACED);
    children_.push_back(child);
    return child;
  }

  std::vector<pid_t> scan_after(i64 ms) {
    now_ms_ += ms;
    return scanner_.due(now_ms_, [&](pid_t pid) { return std::ranges::count(children_, pid) == 0; }, expects_own_);
  }

  bool is_due_after(i64 ms, pid_t pid) { return std::ranges::count(scan_after(ms), pid) == 1; }

  // Starts several children, and scans until the scanner knows them as idle.
  void settle_children() {
    for (int i = 0; i < 6; ++i) start_stopped_child();
    for (int i = 0; i < 6; ++i) scan_after(PidScanner::kRecheck_ms);
  }

  PidScanner scanner_;
  std::vector<pid_t> children_;
  i64 now_ms_ = 1;
  bool expects_own_ = true;
};

TEST_F(PidScannerTest, FindsANewProcessAtTheNextScan) {
  for (int i = 0; i < 3; ++i) EXPECT_TRUE(scan_after(1).empty());
  const pid_t child = start_stopped_child();
  EXPECT_EQ(scan_after(1), std::vector{child});
}

TEST_F(PidScannerTest, TellsOfABusyNewcomerWithoutAScan) {
  scan_after(1);
  const pid_t child = start_stopped_child();
  bool is_found = false;
  // Its clock may tick once more after the stop has been reported.
  for (int i = 0; i < 2; ++i)
    is_found |= scanner_.may_have_busy_newcomer([&](u64 cpu_ns) { return cpu_ns == process_cpu_ns(child); });
  EXPECT_TRUE(is_found);
  // The pids may wrap round during one of these.
  const auto finds_none = [&] {
    scan_after(1);
    return !scanner_.may_have_busy_newcomer([](u64) { return false; });
  };
  EXPECT_TRUE(finds_none() || finds_none());
}

TEST(Churn, TakesAStreamOfShortProgramsWithFewLongOnes) {
  Churn churn;
  i64 now_ms = 1;
  const auto run = [&](int programs, int long_one_in) {
    for (int i = 1; i <= programs; ++i) churn.note_end(i % long_one_in == 0 ? 300 : 10, now_ms += 10);
    return churn.is_on(now_ms);
  };
  EXPECT_FALSE(run(999, 8));
  EXPECT_TRUE(churn.stands_out(20'000'000, now_ms));
  EXPECT_TRUE(run(1'000, 100));
  EXPECT_FALSE(churn.stands_out(20'000'000, now_ms));
  EXPECT_TRUE(churn.stands_out(50'000'000, now_ms));
  EXPECT_FALSE(run(32, 4));
  EXPECT_TRUE(run(1'000, 100));
  EXPECT_FALSE(churn.is_on(now_ms += 1'000));
  EXPECT_FALSE(run(10, 100));
}

TEST_F(PidScannerTest, ANewProcessWaitsWhileNoneOfOursIsExpected) {
  expects_own_ = false;
  for (int i = 0; i < 3; ++i) scan_after(1);
  const pid_t stranger = start_stopped_child();
  EXPECT_FALSE(is_due_after(1, stranger));
  EXPECT_TRUE(is_due_after(PidScanner::kRecheck_ms, stranger));
  const pid_t child = start_stopped_child();
  EXPECT_FALSE(is_due_after(1, child));
  expects_own_ = true;  // Its parent's announcement has come just too late for that scan.
  EXPECT_TRUE(is_due_after(1, child));
}

TEST_F(PidScannerTest, ExaminesIdleProcessesInTurn) {
  settle_children();
  std::vector<pid_t> examined;
  for (size_t i = 0; i <= children_.size(); ++i) {
    const std::vector<pid_t> due = scan_after(PidScanner::kRecheck_ms);
    EXPECT_LT(due.size(), children_.size());
    examined.insert(examined.end(), due.begin(), due.end());
  }
  for (const pid_t child : children_) EXPECT_GE(std::ranges::count(examined, child), 1);
}

TEST_F(PidScannerTest, ExaminesAProcessEveryTimeThatItHasRun) {
  settle_children();
  const pid_t child = children_.back();
  for (int i = 0; i < 3; ++i) {
    kill(child, SIGCONT);
    waitpid(child, nullptr, WUNTRACED);
    EXPECT_TRUE(is_due_after(PidScanner::kRecheck_ms, child));
  }
}

TEST_F(PidScannerTest, ExaminesAnIdleProcessOnRequest) {
  settle_children();
  const pid_t child = children_.back();
  for (int i = 0; i < 3; ++i) {
    scanner_.retry(child);
    EXPECT_TRUE(is_due_after(PidScanner::kRecheck_ms, child));
  }
  scanner_.reconsider(child);
  EXPECT_TRUE(is_due_after(1, child));
}

TEST_F(PidScannerTest, ForgetsAProcessThatHasEnded) {
  const pid_t child = start_stopped_child();
  scan_after(1);
  EXPECT_TRUE(scanner_.tracks(child));
  TearDown();
  children_.clear();
  EXPECT_FALSE(process_cpu_ns(child));
  scanner_.due(now_ms_ + PidScanner::kRecheck_ms, [](pid_t) { return false; });
  EXPECT_FALSE(scanner_.tracks(child));
}

}  // namespace
}  // namespace omig
