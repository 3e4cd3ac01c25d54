// SPDX-License-Identifier: Apache-2.0
// The options that make a lab more like real machines: --delay and --private-tmp.
//
// Times are only checked against lower bounds, which a busy machine cannot break.
#include <fmt/format.h>
#include <gtest/gtest.h>

#include <fstream>
#include <nlohmann/json.hpp>
#include <sstream>

#include "tests/system/lab.h"

namespace omig::test {
namespace {

// The script opens a socket on each of two nodes, and prints the shortest round trip between them in milliseconds and
// the seconds that 5 MB take.
constexpr const char* kMeasureLink = R"(
import ctypes, os, socket, sys, threading, time
def socket_of(pid):
    assert ctypes.CDLL(None).setns(os.open(f"/proc/{pid}/ns/net", os.O_RDONLY), 0) == 0
    return socket.socket()
near, listener = socket_of(sys.argv[1]), socket_of(sys.argv[2])
listener.bind((sys.argv[3], 0))
listener.listen()
near.connect(listener.getsockname())
far = listener.accept()[0]
def round_trip():
    start = time.monotonic()
    near.send(b"x")
    far.send(far.recv(1))
    near.recv(1)
    return time.monotonic() - start
print(1000 * min(round_trip() for _ in range(20)))
data = os.urandom(5_000_000)
start = time.monotonic()
threading.Thread(target=near.sendall, args=[data]).start()
assert far.makefile("rb").read(len(data)) == data
print(time.monotonic() - start)
)";

struct LinkTimes {
  double round_trip_ms = 0;
  double bulk_seconds = 0;
};

nlohmann::json status_of(const Lab& lab) { return nlohmann::json::parse(lab.lab_command("status", {"--json"}).out); }

LinkTimes measure_link(const Lab& lab, int from, int to) {
  const nlohmann::json nodes = status_of(lab).at("nodes");
  const Outcome outcome = run({.words = {"python3", "-c", kMeasureLink, nodes.at(from - 1).at("holder_pid").dump(),
                                         nodes.at(to - 1).at("holder_pid").dump(), nodes.at(to - 1).at("address")}});
  EXPECT_TRUE(outcome.succeeded()) << outcome.err;
  LinkTimes times;
  std::istringstream(outcome.out) >> times.round_trip_ms >> times.bulk_seconds;
  return times;
}

Outcome shell_on(const Lab& lab, int node, const std::string& script) {
  return run({.words = lab.on_node(node, {"sh", "-ec", script}), .directory = "/"});
}

TEST(LabDelay, HoldsBetweenAnyTwoNodes) {
  const Lab lab(3, {"--delay", "2.5"});
  if (!lab.has_namespaces()) GTEST_SKIP() << "needs root";
  EXPECT_EQ(status_of(lab).at("delay_ms"), 2.5);
  for (const auto& [from, to] : {std::pair{1, 2}, {2, 3}, {3, 1}})
    EXPECT_GE(measure_link(lab, from, to).round_trip_ms, 2.5) << from << " to " << to;
}

TEST(LabDelay, CombinesWithRate) {
  const Lab lab(2, {"--delay", "0.5", "--rate", "80"});
  if (!lab.has_namespaces()) GTEST_SKIP() << "needs root";
  const LinkTimes times = measure_link(lab, 1, 2);
  EXPECT_GE(times.round_trip_ms, 0.5);
  EXPECT_GE(times.bulk_seconds, 0.45);
}

TEST(LabDelay, ZeroMeansNone) { EXPECT_TRUE(status_of(Lab(1, {"--delay", "0"})).at("delay_ms").is_null()); }

TEST(LabPrivateTmp, IsSeenByItsNodeAndTheHarnessOnly) {
  const Lab lab(2, {"--private-tmp"});
  if (!lab.has_namespaces()) GTEST_SKIP() << "needs root";
  EXPECT_EQ(status_of(lab).at("private_tmp"), true);
  const std::string name = fmt::format("omig-mark-{}", getpid());
  EXPECT_EQ(shell_on(lab, 1, "stat -c %a /tmp; echo one >/tmp/" + name).out, "1777\n");
  EXPECT_EQ(read_file(lab.tmp_directory(1) / name), "one\n");
  EXPECT_TRUE(shell_on(lab, 2, "test ! -e /tmp/" + name).succeeded());
  EXPECT_FALSE(fs::exists("/tmp/" + name));

  const fs::path shared = fresh_directory("shared") / "file";
  std::ofstream(shared) << "for all";
  EXPECT_EQ(shell_on(lab, 2, "cat " + shared.string()).out, "for all");
}

// sort has its input and its temporary files in a /tmp that the visited node lacks. It cannot end before the move,
// because the script holds its first input, a FIFO, open.
TEST(LabPrivateTmp, SortMovedOverASlowLinkGivesTheNativeOutput) {
  const Lab lab(2, {"--delay", "0.5", "--private-tmp"});
  if (!lab.has_namespaces()) GTEST_SKIP() << "needs root";
  const fs::path input = lab.tmp_directory(1) / "numbers";
  std::ofstream numbers(input);
  for (int i = 0; i < 50'000; ++i) numbers << i * 7919 % 50'021 << '\n';
  numbers.close();
  const Outcome native = run({.words = {"sort", "-n", input}});
  ASSERT_TRUE(native.succeeded()) << native.err;

  const Outcome moved = shell_on(lab, 1, R"(
    mkfifo /tmp/gate
    sort -n -S 256K -T /tmp /tmp/gate /tmp/numbers &
    exec 3>/tmp/gate
    omctl migrate $! node2 >&2
    exec 3>&-
    wait $!)");
  EXPECT_TRUE(moved.succeeded()) << moved.err << lab.logs();
  EXPECT_TRUE(moved.out == native.out) << moved.out.size() << " bytes instead of " << native.out.size();
}

}  // namespace
}  // namespace omig::test
