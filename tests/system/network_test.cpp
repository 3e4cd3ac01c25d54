// SPDX-License-Identifier: Apache-2.0
// What a network may do to a program that is away, and for how long a lost link is made again. The same faults at each
// moment of a move: matrix_test.cpp.
#include "tests/system/network.h"

#include <fmt/format.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <signal.h>
#include <sys/wait.h>

#include <fstream>
#include <nlohmann/json.hpp>

#include "tests/system/compare.h"
#include "tests/system/membership.h"
#include "tests/system/mover.h"
#include "tests/system/other_homed.h"
#include "tests/system/wait.h"

namespace omig::test {

namespace {

constexpr const char* kNamespaces = "this machine gives the lab no network namespaces";

class NetworkTest : public testing::Test {
 protected:
  void SetUp() override {
    if (!lab.has_namespaces()) GTEST_SKIP() << kNamespaces;
  }

  MovedRun run_moved(std::function<std::string(pid_t)> act, milliseconds limit = milliseconds(60'000)) {
    MovePlan plan;
    plan.seed = run_seed();
    plan.limit = limit;
    plan.instead = std::move(act);
    return run_program(worker(), Flavour::moved, &lab, plan);
  }
  void expect_survives(std::function<std::string(pid_t)> act, milliseconds limit = milliseconds(60'000)) {
    const std::string wrong = unlike_native(worker(), worker(), lab, std::move(act), limit);
    EXPECT_TRUE(wrong.empty()) << wrong;
  }

  // A program on node 2 that repeats `step` for so many seconds, and then ends. By default it makes no call, and its
  // status is 7.
  void compute_away(int seconds, const char* step = "pass", const char* ending = "os._exit(7)") {
    const fs::path directory = fresh_directory("computing");
    const std::string script = fmt::format(
        "import ctypes, os, resource, sys, threading, time\nos.chdir(sys.argv[1])\n"
        "resource.setrlimit(resource.RLIMIT_CORE, resource.getrlimit(resource.RLIMIT_CORE)[1:] * 2)\n"
        "rest, crash = threading.Event().wait, ctypes.string_at\nout = open('begun', 'wb', 0)\nend = time.monotonic() "
        "+ int(sys.argv[2])\n"
        "while time.monotonic() < end: {}\n{}",
        step, ending);
    computing.emplace(Command{.words = lab.on_node(1, {"python3", "-c", script, directory, std::to_string(seconds)})},
                      directory);
    ASSERT_TRUE(wait_until([&] { return fs::exists(directory / "begun"); }));
    ASSERT_EQ(migrate(lab, computing->pid(), "node2"), "");
  }

  void expect_status_7() {
    EXPECT_TRUE(computing->wait_for_end(milliseconds(60'000)));
    EXPECT_EQ(computing->outcome().describe(), "exit 7") << computing->outcome().err << lab.logs();
  }

  // Of what `node` knows of another.
  milliseconds news_age(int node, int of) {
    const auto json = nlohmann::json::parse(lab.omctl(node, {"nodes", "--json"}).out, nullptr, false);
    for (const auto& each : json.value("nodes", nlohmann::json::array()))
      if (each.value("id", 0) == of) return milliseconds(each.value("age_ms", 0));
    return milliseconds::max();
  }

  // The nodes see each other again, and it can go home.
  std::string comes_home(pid_t pid) {
    wait_until([&] { return lab.health().empty(); });
    const std::string trouble = migrate(lab, pid, "home");
    return trouble.empty() ? "" : "home: " + trouble;
  }

  Lab lab{3};
  Network network{lab};
  std::optional<Child> computing;
};

// ---- the guest runs

TEST_F(NetworkTest, ConnectionsAreResetAllTheTime) {
  std::mt19937_64 random(run_seed());
  expect_survives([&](pid_t pid) -> std::string {
    if (std::string trouble = migrate(lab, pid, "node2"); !trouble.empty()) return trouble;
    for (int i = 0; i < 20; ++i) {
      network.reset(i % 2 + 1);
      poll(nullptr, 0, static_cast<int>(random() % 100));
    }
    return comes_home(pid);
  });
}

// Longer than a connection lives without an answer: the links are made again.
TEST_F(NetworkTest, TheLinksOutliveAPartition) {
  expect_survives(
      [&](pid_t pid) -> std::string {
        if (std::string trouble = migrate(lab, pid, "node2"); !trouble.empty()) return trouble;
        network.unplug(2);
        poll(nullptr, 0, 40'000);
        network.plug();
        return comes_home(pid);
      },
      milliseconds(150'000));
}

// The sender of its posted writes gets the socket's error, and the receiver must not take that for a reset.
TEST_F(NetworkTest, AWriterOutlivesAPartition) {
  ASSERT_NO_FATAL_FAILURE(compute_away(54, "out.write(bytes(65536)), rest(0.02)"));
  computing->wait_for_end(milliseconds(1'000));  // Its writes are posted by then.
  network.unplug(2);
  computing->wait_for_end(milliseconds(50'000));
  network.plug();
  expect_status_7();
}

TEST_F(NetworkTest, APartitionMayBeginWithAReset) {
  ASSERT_NO_FATAL_FAILURE(compute_away(24, "rest(0.1)"));
  const auto route = [&](const char* verb) {
    return run({.words = lab.on_node(2, {"ip", "route", verb, "blackhole", address_of(lab, 1)})}).succeeded();
  };
  ASSERT_TRUE(route("add"));
  network.reset(1);
  computing->wait_for_end(milliseconds(20'000));
  ASSERT_TRUE(route("del"));
  expect_status_7();
}

TEST_F(NetworkTest, AStopDuringAPartitionReachesTheHostAfterwards) {
  ASSERT_TRUE(lab.omctl(1, {"set", "patience", "10"}).succeeded());  // The host then waits for 65 s in all.
  ASSERT_NO_FATAL_FAILURE(compute_away(75, "rest(0.1)"));
  network.unplug(2);
  kill(computing->pid(), SIGSTOP);
  poll(nullptr, 0, 30'000);
  network.plug();
  poll(nullptr, 0, 40'000);
  kill(computing->pid(), SIGCONT);
  expect_status_7();
}

TEST_F(NetworkTest, ACrashDuringAPartitionLeavesItsCoreDump) {
  ASSERT_NO_FATAL_FAILURE(compute_away(1, "rest(0.1)", "crash(0)"));
  ASSERT_TRUE(computing->wait_for_end(milliseconds(60'000)));
  if (!WCOREDUMP(computing->outcome().status)) GTEST_SKIP() << "this machine writes no core dumps";
  ASSERT_NO_FATAL_FAILURE(compute_away(3, "rest(0.1)", "crash(0)"));
  network.unplug(2);
  computing->wait_for_end(milliseconds(15'000));
  network.plug();
  ASSERT_TRUE(computing->wait_for_end(milliseconds(60'000)));
  EXPECT_TRUE(WCOREDUMP(computing->outcome().status)) << computing->outcome().describe() << lab.logs();
}

// It cannot come back to its guest before it goes on.
TEST_F(NetworkTest, AStoppedProgramOutlivesAReset) {
  ASSERT_NO_FATAL_FAILURE(compute_away(26));
  Child& program = *computing;
  const auto guest_stands = [&] {
    const auto json = nlohmann::json::parse(lab.omctl(2, {"ps", "--json"}).out, nullptr, false);
    for (const auto& each : json.value("guests", nlohmann::json::array()))
      return read_file(fmt::format("/proc/{}/stat", each.value("local_pid", 0))).find(") t ") != std::string::npos;
    return false;
  };
  kill(program.pid(), SIGSTOP);
  ASSERT_TRUE(wait_until(guest_stands)) << lab.logs();
  network.reset(2);
  poll(nullptr, 0, 17'000);  // a host waits for 15 s after a reset
  kill(program.pid(), SIGCONT);
  EXPECT_TRUE(wait_until([&] { return !guest_stands(); }));
  EXPECT_EQ(comes_home(program.pid()), "") << lab.logs();
  EXPECT_TRUE(program.wait_for_end(milliseconds(30'000)));
  EXPECT_EQ(program.outcome().describe(), "exit 7") << program.outcome().err;
}

// Its last word waits on the visited node until its home can be reached again.
TEST_F(NetworkTest, WhoEndsDuringAPartitionEndsAsNatively) {
  ASSERT_NO_FATAL_FAILURE(compute_away(6));
  Child& program = *computing;
  network.unplug(2);
  const auto guests = [&] { return lab.omctl(2, {"ps"}).out; };
  ASSERT_TRUE(wait_until([&] { return guests().find("python") != std::string::npos; }));
  ASSERT_TRUE(wait_until([&] { return guests().find("python") == std::string::npos; }));
  EXPECT_FALSE(program.ended());
  poll(nullptr, 0, 15'000);  // the partition; a host used to wait for ten seconds
  network.plug();
  EXPECT_TRUE(program.wait_for_end(milliseconds(60'000)));
  EXPECT_TRUE(WIFEXITED(program.outcome().status) && WEXITSTATUS(program.outcome().status) == 7)
      << program.outcome().describe() << program.outcome().err;
  EXPECT_TRUE(wait_until([&] { return lab.hosts(2).empty(); })) << "its host stays";
}

// It has heard that it may run away, and its answer is lost with the connection.
TEST_F(NetworkTest, WhoIsNotHeardToCommitIsNotLost) {
  expect_survives([&](pid_t pid) -> std::string {
    lab.kill_homed(2);
    lab.restart_homed(2, "arrive-before-commit:stop");
    std::string trouble;
    const auto mover = migrate_until_stopped(lab, pid, "node2", 2, &trouble);
    if (!mover) return trouble;
    const auto deaf = [&, address = address_of(lab, 2)](const char* begins) {
      return run({.words = lab.on_node(1, {"ip", "route", begins, "blackhole", address})}).succeeded();
    };
    if (!deaf("add")) return "home can be heard";
    kill(stopped_host(lab, 2), SIGCONT);
    if (!wait_until([&] { return where(lab, pid) == "node2"; })) return "it has not heard that it may run there";
    network.reset(2);
    if (!deaf("del")) return "home cannot be heard";
    if (!mover->wait_for_end(milliseconds(60'000))) return "migrate never ended";
    if (!mover->outcome().succeeded()) return "it is there, and omctl says " + mover->outcome().err;
    return comes_home(pid);
  });
}

// What `omctl set patience` says: a host that vanishes is waited for as long.
TEST_F(NetworkTest, WithoutPatienceAResetIsTheEnd) {
  ASSERT_TRUE(lab.omctl(1, {"set", "patience", "0"}).succeeded());
  const MovedRun got = run_moved([&](pid_t pid) -> std::string {
    if (std::string trouble = migrate(lab, pid, "node2"); !trouble.empty()) return trouble;
    network.reset(2);
    return "";
  });
  EXPECT_TRUE(WIFSIGNALED(got.outcome.status) && WTERMSIG(got.outcome.status) == SIGKILL) << got.outcome.describe();
  EXPECT_NE(got.outcome.err.find("node2"), std::string::npos) << got.outcome.err;
  EXPECT_TRUE(wait_until([&] { return lab.hosts(2).empty(); })) << "the guest outlived its deputy";
}

TEST_F(NetworkTest, PatienceEnds) {
  ASSERT_TRUE(lab.omctl(1, {"set", "patience", "2"}).succeeded());
  const MovedRun got = run_moved(
      [&](pid_t pid) -> std::string {
        if (std::string trouble = migrate(lab, pid, "node2"); !trouble.empty()) return trouble;
        network.unplug(2);
        return wait_until([&] { return !is_alive(pid); }, milliseconds(60'000)) ? "" : "it still waits";
      },
      milliseconds(100'000));
  EXPECT_TRUE(WIFSIGNALED(got.outcome.status) && WTERMSIG(got.outcome.status) == SIGKILL) << got.outcome.describe();
  network.plug();
  EXPECT_TRUE(wait_until([&] { return lab.hosts(2).empty(); }, milliseconds(60'000)))
      << "the guest outlived its deputy";
}

// What it says from then on must count as newer than what it has said before: the others would not listen to it.
TEST_F(NetworkTest, AClockMayBeSetBackBehindARestart) {
  const OwnClock clock;
  expect_survives([&](pid_t pid) -> std::string {
    if (std::string trouble = migrate(lab, pid, "node2"); !trouble.empty()) return trouble;
    for (const int node : {2, 1}) {
      lab.kill_homed(node);
      clock.set_ahead(std::chrono::hours(-24 * 365));
      const auto start = Clock::now();
      lab.restart_homed(node, "", clock.variables());
      if (!wait_until([&] { return news_age(3, node) < Clock::now() - start; })) return "node3 does not listen to it";
      if (std::string trouble = comes_home(pid); !trouble.empty()) return trouble;
      if (std::string trouble = migrate(lab, pid, "node2"); !trouble.empty()) return trouble;
    }
    return comes_home(pid);
  });
}

}  // namespace

}  // namespace omig::test
