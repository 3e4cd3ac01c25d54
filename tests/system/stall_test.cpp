// SPDX-License-Identifier: Apache-2.0
// Machines and programs that stand still for longer than any time-out in the middle of a move. Afterwards the move is
// made or refused, and nothing is lost.
#include <fmt/format.h>
#include <gtest/gtest.h>
#include <signal.h>
#include <sys/syscall.h>

#include <random>

#include "tests/system/compare.h"
#include "tests/system/freezer.h"
#include "tests/system/mover.h"
#include "tests/system/refused.h"
#include "tests/system/wait.h"

namespace omig::test {

namespace {

// Longer than what a healthy deputy gets for an answer (kQuick) and than homed waits for a peer.
constexpr milliseconds kStandstill{5'500};

class Stall : public testing::Test {
 protected:
  Lab lab{3};

  void expect_survives(std::function<std::string(pid_t)> act) {
    const std::string wrong = unlike_native(worker(), worker(), lab, std::move(act));
    EXPECT_TRUE(wrong.empty()) << wrong;
  }
};

// After `running` was sent nobody but the deputy knows whether the program has moved. It takes its time here.
TEST_F(Stall, ADeputyThatConfirmsLateIsWaitedFor) {
  lab.kill_homed(2);
  lab.restart_homed(2, "arrive-before-commit:stop");
  expect_survives([&](pid_t pid) -> std::string {
    std::string trouble;
    const auto mover = migrate_until_stopped(lab, pid, "node2", 2, &trouble);
    if (!mover) return trouble;
    kill(pid, SIGSTOP);
    if (!wait_until([&] { return is_stopped(pid); })) return "the deputy did not stop";
    kill(stopped_host(lab, 2), SIGCONT);
    if (mover->wait_for_end(kStandstill)) return "nobody waited for the deputy: " + mover->outcome().err;
    kill(pid, SIGCONT);
    if (!mover->wait_for_end(milliseconds(30'000))) return "migrate never ended";
    if (!mover->outcome().succeeded()) return mover->outcome().err;
    return where(lab, pid) == "node2" ? "" : "it is on " + where(lab, pid);
  });
}

// After the first stop only the kernel knows the rest of the sleep, and it has room for one such call in each thread.
TEST_F(Stall, AStopDuringTheDepartureLeavesAnInterruptedSleepAlone) {
  lab.kill_homed(2);
  lab.restart_homed(2, "arrive-before-commit:stop");
  Child sleeper({.words = lab.on_node(1, {"sleep", "8"})}, fresh_directory("sleeper"));
  const pid_t pid = sleeper.pid();
  const auto is_in = [&](long nr) {
    return read_file(fmt::format("/proc/{}/syscall", pid)).starts_with(fmt::format("{} ", nr));
  };
  const auto stop_and_continue = [&] {
    return kill(pid, SIGSTOP) == 0 && wait_until([&] { return is_stopped(pid); }) && kill(pid, SIGCONT) == 0;
  };
  ASSERT_TRUE(wait_until([&] { return is_in(SYS_clock_nanosleep); }) && stop_and_continue());
  ASSERT_TRUE(wait_until([&] { return is_in(SYS_restart_syscall); }));
  std::string trouble;
  const auto mover = migrate_until_stopped(lab, pid, "node2", 2, &trouble);
  ASSERT_TRUE(mover && stop_and_continue()) << trouble;
  kill(stopped_host(lab, 2), SIGCONT);
  ASSERT_TRUE(sleeper.wait_for_end(milliseconds(25'000))) << lab.logs();
  EXPECT_TRUE(sleeper.outcome().succeeded()) << sleeper.outcome().describe();
}

TEST_F(Stall, AMachineThatStandsStillDuringAMoveLosesNothing) {
  Freezer freezer(lab);
  if (!freezer.exists()) GTEST_SKIP() << "there is no cgroup here whose processes can be frozen";
  std::mt19937_64 random(run_seed());
  expect_survives([&](pid_t pid) -> std::string {
    freezer.take_everybody();
    for (const char* target : {"node2", "node3", "home"}) {
      const auto mover = start_migrate(lab, pid, target);
      mover->wait_for_end(milliseconds(random() % 20));
      {
        Freezer::Standstill standstill(freezer);
        if (!lab.omctl(1, {"where", std::to_string(pid)}, kStandstill).timed_out) return "nobody stood still";
      }
      if (!mover->wait_for_end(milliseconds(60'000))) return "migrate never ended";
      // A refusal is allowed, but it must be one, and the next attempt must succeed.
      if (!mover->outcome().succeeded())
        if (std::string wrong = not_refused(mover->outcome(), ""); !wrong.empty()) return wrong;
      if (!is_alive(pid)) return fmt::format("it was lost on its way to {}", target);
      if (std::string trouble = migrate(lab, pid, target); !trouble.empty())
        return fmt::format("to {} after the standstill: {}", target, trouble);
    }
    return "";
  });
}

// Away its guest gets no SIGCONT: that is pending at home until the program reads it, which it cannot while it stands.
TEST(Stop, WhoReadsItsSigcontGoesOnByIt) {
  const std::string script = R"(
import ctypes, os, signal, subprocess, sys
omctl, pid = sys.argv[1], str(os.getpid())
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGCONT})
signals = ctypes.CDLL(None).signalfd(-1, (ctypes.c_ulong * 16)(1 << signal.SIGCONT - 1), 0)
subprocess.run([omctl, "migrate", pid, "node2"], check=True)
subprocess.Popen(["sh", "-c", f"sleep 1; kill -STOP {pid}; sleep 1; kill -CONT {pid}"])
assert os.read(signals, 128)[0] == signal.SIGCONT
sys.stdout.write(subprocess.run([omctl, "where", pid], capture_output=True, text=True).stdout)
)";
  Outcome outcome =
      run({.words = shared_lab().on_node(1, {"python3", "-c", script, omctl_path()})}, milliseconds(30'000));
  EXPECT_EQ(outcome.out, "node2\n") << outcome.describe() << outcome.err;
}

}  // namespace

}  // namespace omig::test
