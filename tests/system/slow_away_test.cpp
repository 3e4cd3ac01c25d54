// SPDX-License-Identifier: Apache-2.0
// A program that would be slower away than in the queue at home stays there, or soon returns.
#include <gtest/gtest.h>

#include "tests/system/script.h"

namespace omig::test {
namespace {

// Each script has a history of its own, and is ended with the test.
const std::string kScripts = R"py(
import atexit
def perl(name, text):
    if not os.path.exists(link := os.environ["OMIG_DIR"] + "/" + name): os.symlink("/usr/bin/perl", link)
    program = subprocess.Popen([link, "-e", text], stdin=subprocess.DEVNULL)
    atexit.register(program.kill)
    return program
def shown(program): return processes().get(program.pid, {})
def why(program): return str(homed({"op": "why", "pid": program.pid}))
)py";

// The program that computes shows that the scheduler has been looking for something to move.
void expect_messengers_to_stay(Lab&& lab) {
  EXPECT_EQ(output_of(lab, kScripts + R"py(
script = "pipe R, W; while (1) { syswrite W, 'task'; sysread R, $_, 4; 1 for 1 .. 1e4 }"
over_socket = """$task = 'task'; socketpair A, B, 1, 1, 0;
if (!fork) { close A; send B, $_, 0 while defined recv(B, $_, 4, 0) and length; exit }
while (1) { send A, $task, 0; recv A, $_, 4, 0; 1 for 1 .. 1e4 }"""
workers = [perl("messenger", script), perl("messenger", script), perl("client", over_socket)]
until(lambda: all(shown(each).get("cpu_ms", 0) > 250 for each in workers), processes)
computer = perl("computer", "1 while 1")
until(lambda: shown(computer).get("moves", 0) > 0, processes)
assert all(each["moves"] == 0 for each in processes().values() if "task" in each["command"]), homed({"op": "log"})
)py"),
            "");
}

TEST(SlowAway, WorkersThatKeepSendingMessagesStayAtHome) {
  expect_messengers_to_stay(Lab(3, {"--balance", "--cpu", "40", "--delay", "0.5"}));
}

// On one core the server preempts the client, which then never sleeps.
TEST(SlowAway, SoTheyDoOnOneCore) { expect_messengers_to_stay(Lab(2, {"--balance", "--pin", "1", "--delay", "0.5"})); }

// Its home is busier than the node on which it is alone.
TEST(SlowAway, ALaggingGuestReturnsToABusyHomeAndKeepsItsSiblingsThere) {
  Lab lab(2, {"--balance", "--cpu", "40", "--delay", "0.5"});
  EXPECT_EQ(output_of(lab, kScripts + "omctl = '" + omctl_path().string() + "'" + R"py(
for _ in range(3):
    atexit.register(subprocess.Popen([omctl, "run", "--lock", "perl", "-e", "1 while 1"]).kill)
script = "select undef, undef, undef, 0.05 until -e $ENV{OMIG_DIR} . '/go'; kill 0, 1 while 1"
guest, sibling = perl("caller", script), perl("caller", "sleep")
until(lambda: homed({"op": "migrate", "pid": guest.pid, "to": "node2"})["ok"], processes)
open(os.environ["OMIG_DIR"] + "/go", "w").close()
until(lambda: "it made system calls too often while away" in why(guest), lambda: why(guest))
assert "one of its siblings made system calls too often" in why(sibling), why(sibling)
until(lambda: "slower here than it would be in the queue at home" in str(homed({"op": "log"}, "node2")), processes)
)py"),
            "");
}

}  // namespace
}  // namespace omig::test
