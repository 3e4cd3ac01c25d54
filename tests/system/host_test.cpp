// SPDX-License-Identifier: Apache-2.0
// Tests of the long-lived host: whom it serves, how it is reached, and how it does its I/O.
#include <fmt/format.h>
#include <gtest/gtest.h>

#include "lib/os/ring.h"
#include "tests/system/membership.h"
#include "tests/system/mover.h"
#include "tests/system/network.h"

namespace omig::test {

namespace {

std::string unlike_native_when_moved(Lab& lab, const std::string& program) {
  const Command command{.words = {build_path("tests/programs/" + program)}};
  MovePlan plan;
  plan.seed = run_seed();
  const MovedRun want = run_program(command, Flavour::native, nullptr, {});
  const MovedRun got = run_program(command, Flavour::moved, &lab, plan);
  const std::string problems = differences(got, want);
  return problems.empty() ? "" : problems + circumstances(got, &lab);
}

size_t rings_of(pid_t pid) {
  size_t rings = 0;
  std::error_code closed;
  for (const auto& fd : fs::directory_iterator(fmt::format("/proc/{}/fd", pid)))
    if (fs::read_symlink(fd, closed) == "anon_inode:[io_uring]") ++rings;
  return rings;
}

TEST(Host, ServesAllGuestsOfOneUserAndHome) {
  Lab lab(3);
  Away first(lab, 1, 3);
  Away second(lab, 1, 3);
  const std::vector<pid_t> hosts = lab.all_hosts(3);
  ASSERT_EQ(hosts.size(), 1U);

  Away of_another_home(lab, 2, 3);
  EXPECT_EQ(lab.all_hosts(3).size(), 2U);
  of_another_home.ends_well();
  first.ends_well();
  second.ends_well();
  ASSERT_TRUE(wait_until([&] { return lab.hosts(3).empty(); }));

  Away later(lab, 1, 3);
  EXPECT_EQ(lab.hosts(3), hosts) << "The host must outlive its guests, and serve the next one.";
  later.ends_well();
}

TEST(Host, GivesGuestsOfTwoHomesNoCommonUserOrNamespace) {
  Lab lab(3);
  if (!lab.has_namespaces()) GTEST_SKIP() << "Only root's homed gives each host a user of its own.";
  Away first(lab, 1, 3);
  Away second(lab, 2, 3);
  const std::vector<pid_t> hosts = lab.hosts(3);
  ASSERT_EQ(hosts.size(), 2U);
  EXPECT_NE(status_field(hosts[0], "Uid"), status_field(hosts[1], "Uid"));
  const std::vector<pid_t> one = guests_of(hosts[0]);
  const std::vector<pid_t> other = guests_of(hosts[1]);
  ASSERT_EQ(one.size(), 1U);
  ASSERT_EQ(other.size(), 1U);
  for (const char* space : {"user", "pid", "mnt", "net", "ipc", "uts", "time", "cgroup"})
    EXPECT_NE(fs::read_symlink(fmt::format("/proc/{}/ns/{}", one[0], space)),
              fs::read_symlink(fmt::format("/proc/{}/ns/{}", other[0], space)));
  first.ends_well();
  second.ends_well();
}

TEST(Host, WorksWithOnlyHomedsPortOpen) {
  Lab lab(3);
  if (!lab.has_namespaces()) GTEST_SKIP() << "The nodes need networks of their own, and only root can make them.";
  const std::string rules =
      "add table inet only_homed;"
      "add chain inet only_homed input { type filter hook input priority 0; policy drop; };"
      "add rule inet only_homed input iifname lo accept;"
      "add rule inet only_homed input tcp dport 7946 accept;"
      "add rule inet only_homed input tcp sport 7946 accept";
  for (const int node : {1, 2, 3}) {
    const Outcome loaded = run({.words = lab.on_node(node, {"env", "-u", "LD_PRELOAD", "nft", rules})});
    ASSERT_TRUE(loaded.succeeded()) << loaded.err;
  }
  for (const char* program : {"processes_family", "threads_parallel_calls", "signals_restart"})
    EXPECT_EQ(unlike_native_when_moved(lab, program), "") << program;
  EXPECT_EQ(lab.health(), "");
}

// Each step needs a new connection to the visited node, and is begun while its homed is dead.
class RestartOfHomed : public testing::TestWithParam<const char*> {};

TEST_P(RestartOfHomed, IsWaitedOut) {
  Lab lab(2);
  const std::string step = GetParam();
  if (step == "reconnect" && !lab.has_namespaces()) GTEST_SKIP() << "Only root can reset a node's connections.";
  const std::string script = R"py(
import os, sys, threading, time
def mark(name): open(name, "w").close()
def await_mark(name):
    while not os.path.exists(name): time.sleep(0.01)
mark("started")
await_mark("go")
mark("begun")
if sys.argv[1] == "thread":
    thread = threading.Thread(target=print, args=["well"])
    thread.start()
    thread.join()
elif sys.argv[1] == "fork":
    if os.fork() == 0: os._exit(os.write(1, b"well\n"))
    os.wait()
else:
    await_mark("reset")
    print("well")
mark("done")
await_mark("end")
)py";
  const fs::path place = fresh_directory("restart");
  Child program({.words = lab.on_node(1, {"python3", "-c", script, step}), .directory = place}, fresh_directory("run"));
  ASSERT_NO_FATAL_FAILURE(until_there(place / "started"));
  ASSERT_EQ(migrate(lab, program.pid(), "node2"), "");
  const std::vector<pid_t> guests = guests_of(lab.hosts(2).at(0));

  lab.kill_homed(2);
  write_text(place / "go", "");
  ASSERT_NO_FATAL_FAILURE(until_there(place / "begun"));
  if (step == "reconnect") Network(lab).reset(1);
  write_text(place / "reset", "");
  lab.restart_homed(2);

  ASSERT_NO_FATAL_FAILURE(until_there(place / "done")) << lab.logs();
  EXPECT_TRUE(is_alive(guests.at(0))) << "It must not have come home for this." << lab.logs();
  write_text(place / "end", "");
  ASSERT_TRUE(program.wait_for_end(milliseconds(60'000)));
  EXPECT_TRUE(program.outcome().succeeded()) << program.outcome().describe() << program.outcome().err;
  EXPECT_EQ(program.outcome().out, "well\n");
}

INSTANTIATE_TEST_SUITE_P(Host, RestartOfHomed, testing::Values("thread", "fork", "reconnect"),
                         [](const auto& info) { return std::string(info.param); });

// The fork would otherwise wait for that homed for 30 s. The signal is pending before it, because it is blocked.
TEST(Host, AForkWithoutHomedGoesHomeForASignal) {
  Lab lab(2);
  const std::string script = R"py(
import os, signal, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
open("started", "w").close()
while signal.SIGTERM not in signal.sigpending():
    time.sleep(0.01)
if os.fork() == 0:
    os._exit(0)
signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
)py";
  const fs::path place = fresh_directory("signal");
  Child program({.words = lab.on_node(1, {"python3", "-c", script}), .directory = place}, fresh_directory("run"));
  ASSERT_NO_FATAL_FAILURE(until_there(place / "started"));
  ASSERT_EQ(migrate(lab, program.pid(), "node2"), "");
  lab.kill_homed(2);
  ASSERT_EQ(kill(program.pid(), SIGTERM), 0);
  ASSERT_TRUE(program.wait_for_end(milliseconds(25'000)));
  EXPECT_TRUE(WIFSIGNALED(program.outcome().status)) << program.outcome().describe();
  lab.restart_homed(2);
}

TEST(Host, UsesRingsByDefault) {
  if (!RingPool(1).borrow()) GTEST_SKIP() << "This kernel forbids io_uring.";
  Lab lab(2);
  Away job(lab, 1, 2);
  EXPECT_GT(rings_of(lab.hosts(2).at(0)), 0U);
  job.ends_well();
}

TEST(Host, WorksWithPlainCalls) {
  Lab lab(3, {}, {}, {{"OMIG_IO_URING", "0"}});
  Away job(lab, 1, 2);
  EXPECT_EQ(rings_of(lab.hosts(2).at(0)), 0U);
  job.ends_well();
  for (const char* program : {"processes_family", "threads_parallel_calls", "signals_restart", "memory_heap"})
    EXPECT_EQ(unlike_native_when_moved(lab, program), "") << program;
}

}  // namespace

}  // namespace omig::test
