// SPDX-License-Identifier: Apache-2.0
#include "homed/process/system_time.h"

#include <gtest/gtest.h>
#include <spawn.h>
#include <sys/wait.h>

#include <csignal>
#include <thread>

namespace omig {
namespace {

// Measures a shell command that never ends, once it has had some dozens of ticks.
SystemTime system_time_of_command(std::string command) {
  std::string shell = "/bin/sh", option = "-c";
  const std::array<char*, 4> words{shell.data(), option.data(), command.data(), nullptr};
  pid_t pid = 0;
  if (posix_spawn(&pid, words[0], nullptr, nullptr, words.data(), environ) != 0) return {};
  SystemTime measured;
  while ((measured = system_time_of(pid)).cpu_ms < 300) {
    if (waitpid(pid, nullptr, WNOHANG) != 0) return {};
    std::this_thread::sleep_for(std::chrono::milliseconds(10));  // This is only the interval of asking.
  }
  kill(pid, SIGKILL);
  waitpid(pid, nullptr, 0);
  return measured;
}

TEST(SystemTimeTest, TellsCallsFromComputing) {
  const SystemTime calling = system_time_of_command("exec dd if=/dev/zero of=/dev/null bs=1M");
  EXPECT_TRUE(calling.may_be_high()) << calling.share;
  EXPECT_GT(calling.calls_per_s(), 250'000);
  const SystemTime computing = system_time_of_command("while :; do :; done");
  ASSERT_GT(computing.cpu_ms, 0);
  EXPECT_FALSE(computing.may_be_high()) << computing.share;
  EXPECT_EQ(computing.calls_per_s(), 0);
}

TEST(SystemTimeTest, AFewTicksDelayAPlacementButMakeNoHistory) {
  const SystemTime young{.cpu_ms = 16, .share = 0.5};
  EXPECT_TRUE(young.may_be_high());
  EXPECT_EQ(young.calls_per_s(), 0);
}

}  // namespace
}  // namespace omig
