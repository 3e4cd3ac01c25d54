// SPDX-License-Identifier: Apache-2.0
// A hold keeps a process stopped, and never stands between it and a signal.
#include <gtest/gtest.h>
#include <sys/ptrace.h>
#include <sys/wait.h>

#include <csignal>

#include "homed/host/migrate/holds.h"
#include "homed/host/ptrace/call_watch.h"
#include "homed/host/ptrace/freeze.h"
#include "homed/host/ptrace/inject.h"
#include "homed/host/ptrace/proc.h"
#include "tests/system/wait.h"

namespace omig::host {
namespace {

class HeldProcess : public testing::Test {
 protected:
  void SetUp() override {
    child_ = fork();
    ASSERT_GE(child_, 0);
    while (child_ == 0) pause();
    holds_.begin(child_);
    ASSERT_TRUE(test::wait_until([&] { return task_state(child_) == 't'; }));
  }
  void TearDown() override {
    if (child_ > 0 && kill(child_, SIGKILL) == 0) waitpid(child_, nullptr, 0);
  }
  bool runs_on() const {
    return test::wait_until([&] { return task_state(child_) == 'S'; });
  }

  pid_t child_ = 0;
  Holds holds_{std::chrono::hours(1)};
};

TEST_F(HeldProcess, RunsOnWhenItIsReleased) {
  holds_.release(child_);
  EXPECT_TRUE(runs_on());
}

TEST_F(HeldProcess, RunsOnIfNobodyComesForIt) {
  holds_.end_with(child_, [](FrozenProcess&) {});
  Holds brief(std::chrono::milliseconds(50));
  brief.begin(child_);
  EXPECT_TRUE(test::wait_until([&] { return !brief.has(child_); }));
  EXPECT_TRUE(runs_on());
  EXPECT_FALSE(brief.end_with(child_, [](FrozenProcess&) { ADD_FAILURE(); }));
}

TEST_F(HeldProcess, GetsItsSignal) {
  kill(child_, SIGTERM);
  EXPECT_TRUE(test::wait_until([&] { return task_state(child_) == 'Z'; }));
}

TEST_F(HeldProcess, IsHandedToATaskWithoutHavingRun) {
  bool is_captured = false;
  const bool has_run = holds_.end_with(child_, [&](FrozenProcess& process) {
    is_captured = task_state(child_) == 't' && process.is_frozen() && process.capture({});
  });
  EXPECT_TRUE(has_run && is_captured);
  EXPECT_TRUE(runs_on());
}

// A traced child stops before the first instruction of its new program.
TEST(HeldLoader, ExaminesTheProcessorBeforeItCanBeMoved) {
  const pid_t child = fork();
  ASSERT_GE(child, 0);
  if (child == 0) {
    ptrace(PTRACE_TRACEME, 0, 0, 0);
    execl("/bin/sleep", "sleep", "1000", nullptr);
    _exit(1);
  }
  waitpid(child, nullptr, 0);
  EXPECT_TRUE(is_loader_starting(child));
  ptrace(PTRACE_SETOPTIONS, child, 0, PTRACE_O_TRACESYSGOOD);
  ptrace(PTRACE_SYSCALL, child, 0, 0);
  step_through_calls(child, [&] { return !is_loader_starting(child); });
  EXPECT_TRUE(test::wait_until([&] { return task_state(child) == 't'; }));
  EXPECT_FALSE(is_loader_starting(child));
  kill(child, SIGKILL);
  while (waitpid(child, nullptr, 0) > 0) {
  }
}

}  // namespace
}  // namespace omig::host
