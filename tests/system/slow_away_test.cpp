// SPDX-License-Identifier: Apache-2.0
// A program that would be slower away than in the queue at home stays there, or soon returns.
#include <gtest/gtest.h>

#include "tests/system/script.h"

namespace omig::test {
namespace {

// Each script has a history of its own, and is ended with the test.
const std::string kScripts = R"py(
import atexit
def perl(name, text, **options):
    if not os.path.exists(link := os.environ["OMIG_DIR"] + "/" + name): os.symlink("/usr/bin/perl", link)
    program = subprocess.Popen([link, "-e", text], stdin=subprocess.DEVNULL, **options)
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

// Two locked programs keep node1 busy.
void expect_beside_queue(const std::string& script, const std::string& link = "--delay=0.5") {
  Lab lab(2, {"--balance", "--pin", "1", link});
  EXPECT_EQ(output_of(lab, kScripts + "omctl = '" + omctl_path().string() + "'" + R"py(
def causes_of(program): return [each["cause"] for each in homed({"op": "log"})["moves"] if each["pid"] == program.pid]
def causes_in_run(name, script):
    (program := perl(name, script)).wait()
    return causes_of(program)
def set_stay(value): subprocess.run([omctl, "set", "stay", value], check=True, stdout=subprocess.DEVNULL)
for _ in range(2):
    atexit.register(subprocess.Popen([omctl, "run", "--lock", "sh", "-c", "while :; do :; done"]).kill)
)py" + script),
            "");
}

// It has the executable of the workers, as the resource tracker of a Python pool has.
TEST(SlowAway, AHelperThatSleepsIsSentAwayOnlyOnce) {
  expect_beside_queue(R"py(
work = "1 for 1 .. 2e7"
for _ in range(3): causes_in_run("pool", work)
assert causes_in_run("pool", "$pipe = 5; sleep 3"), homed({"op": "log"})
assert causes_in_run("pool", work), homed({"op": "log"})
assert not causes_in_run("pool", "$pipe = 12; sleep 1"), homed({"op": "log"})
)py");
}

// All scripts of an interpreter share a history. The second reads too, so its few transfers alone do not clear it.
TEST(SlowAway, AScriptThatComputesLeavesAlthoughAnotherHasMadeManyCalls) {
  expect_beside_queue(R"py(
until(lambda: len(processes()) >= 3, processes)
set_stay("on")
causes_in_run("language", "pipe R, W; while ((times)[0] + (times)[1] < 1.5) { syswrite W, 'a'; sysread R, $_, 1 }")
set_stay("off")
reads = "open F, '/usr/bin/perl'; while ((times)[0] < 1.5) { sysseek F, 0, 0; sysread F, $_, 4096; 1 for 1 .. 5e4 }"
assert causes_in_run("language", reads), homed({"op": "log"})
)py");
}

// At home its reads look like messages, but its host answers them all.
TEST(SlowAway, AProgramThatReadsAFileInSmallPiecesLeavesAndStaysAway) {
  expect_beside_queue(R"py(
set_stay("on")
program = perl("reader", """open F, '/usr/bin/perl';
while (1) { sysread F, $_, 16 or sysseek F, 0, 0; $end = clock() + 2e-4; 1 while clock() < $end }
use Time::HiRes; sub clock { Time::HiRes::time }""")
until(lambda: shown(program).get("cpu_ms", 0) > 1_000, processes)
set_stay("off")
until(lambda: shown(program).get("where") == "away", lambda: why(program))
until(lambda: shown(program)["cpu_ms"] > 4_000, lambda: why(program))
assert shown(program)["moves"] == 1, homed({"op": "log"})
)py");
}

// It wakes for each message, as a pool's resource tracker does, and would count as busy for its first three seconds.
TEST(SlowAway, ANewGuestThatHardlyRunsLeavesItsNodeFree) {
  Lab lab(2);
  EXPECT_EQ(output_of(lab, R"py(
script = "vec($in, 0, 1) = 1; do { 1 for 1 .. 1e6 } until select $_ = $in, undef, undef, 0;" \
         "syswrite STDOUT, $_ while sysread STDIN, $_, 1"
tracker = subprocess.Popen(["perl", "-e", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
def demand(): return [each["demand"] for each in homed({"op": "ps"}, "node2")["guests"]]
until(lambda: processes().get(tracker.pid, {}).get("demand", 0) >= 1, processes)
assert homed({"op": "migrate", "pid": tracker.pid, "to": "node2"})["ok"]
until(demand, processes)
seen = demand()
def is_free():
    tracker.stdin.write(b"."), tracker.stdout.read(1)
    seen.extend(demand())
    return seen[-1] == 0
until(is_free, lambda: seen)
assert len(seen) == 2 or seen[-2] > 0.05, f"its load has only faded: {seen}"
tracker.kill()
)py"),
            "");
}

// Its threads make each try dear, and its locked memory makes that fail.
TEST(SlowAway, AProgramWhoseMovesAreInVainLeavesOnlyIfItRunsLonger) {
  expect_beside_queue(R"py(
import sys
os.symlink(sys.executable, link := os.environ["OMIG_DIR"] + "/futile")
def start(text):
    words = [link, "-c", f"import ctypes, threading\n{text}\nwhile True: pass"]
    atexit.register((program := subprocess.Popen(words, stdin=subprocess.DEVNULL)).kill)
    return program
set_stay("on")
sleeper = start("threading.Event().wait()")
futile = [start("ctypes.CDLL(None).mlock(b'secret', 6)\n"
                "for _ in range(60): threading.Thread(target=threading.Event().wait).start()") for _ in range(3)]
until(lambda: all(shown(each).get("threads", 0) > 60 for each in futile), processes)
until(lambda: shown(sleeper).get("state") == "S", processes)
set_stay("off")
until(lambda: all("locked memory" in str([move for move in homed({"op": "log"})["moves"] if move["pid"] == each.pid])
                  for each in futile), lambda: homed({"op": "log"}))
for each in futile: each.kill()
until(lambda: "gained less than their moves cost" in why(sleeper), lambda: why(sleeper))
longer = start("")
until(lambda: causes_of(longer), lambda: why(longer))
assert "start" not in causes_of(longer), homed({"op": "log"})
)py");
}

// As the oldest it would be the first to leave. It may do so once it is 4 s old, which a slow machine can take.
TEST(SlowAway, AHelperThatStillLoadsLeavesTheOtherNodeToTheWorkers) {
  Lab lab(2, {"--balance", "--pin", "1"});
  const std::string output = output_of(lab, kScripts + R"py(
import time
assert homed({"op": "policy", "name": "home"})["ok"]
began, helper = time.monotonic(), perl("pool", "$tracks = 1 while 1")
until(lambda: shown(helper) and time.monotonic() > began + 1.2, processes)
workers = [perl("pool", f"$works = {n} while 1") for n in range(3)]
until(lambda: all(map(shown, workers)), processes)
assert homed({"op": "policy", "name": "omig"})["ok"]
until(lambda: sum(shown(each)["moves"] for each in [helper, *workers]) >= 2, processes)
if shown(helper)["moves"]: print("late" if time.monotonic() > began + 4 else homed({"op": "log"}))
)py");
  if (output == "late\n") GTEST_SKIP() << "the helper was too old to be spared by the time of the second move";
  EXPECT_EQ(output, "");
}

// Each connection between two homeds takes a handshake, and a job's first moves would wait for those.
TEST(SlowAway, QuestionsToAnotherHomedShareTheConnectionOfGossip) {
  Lab lab(2);
  if (!lab.has_namespaces()) GTEST_SKIP() << "only a node with a network of its own counts its connections";
  EXPECT_EQ(output_of(lab, "omctl = '" + omctl_path().string() + "'" + R"py(
def connections():
    names, counts = (line.split() for line in open("/proc/net/snmp") if line.startswith("Tcp:"))
    return counts[names.index("ActiveOpens")]
def nodes(): return homed({"op": "nodes"})["nodes"]
until(lambda: any(each.get("rtt_ms") for each in nodes()), nodes)
before = connections()
subprocess.run([omctl, "ps", "--all"], check=True, stdout=subprocess.DEVNULL)
assert connections() == before
)py"),
            "");
}

// Home has seen next to none of its CPU time.
TEST(SlowAway, ARunThatIsKilledAwayDoesNotPassForASleeper) {
  expect_beside_queue(R"py(
for _ in range(3): causes_in_run("counter", "1 for 1 .. 2e7")
endless = perl("counter", "1 for 1 .. 2e17")
until(lambda: shown(endless).get("where") == "away" and shown(endless)["cpu_ms"] > 2500, processes)
endless.kill()
endless.wait()
until(lambda: not shown(endless), processes)
assert "start" in causes_in_run("counter", "1 for 1 .. 2e7"), homed({"op": "log"})
)py");
}

// On this link its move lasts for several scans.
TEST(SlowAway, NeitherDoesOneThatWasFrozenForItsMove) {
  expect_beside_queue(R"py(
for _ in range(2):
    set_stay("on")
    program = perl("large", "$SIG{TERM} = sub { exit }; open F, '/dev/urandom'; sysread F, $bytes, 12e6; 1 while 1")
    until(lambda: shown(program).get("cpu_ms", 0) > 500, processes)
    set_stay("off")
    until(lambda: shown(program).get("where") == "away", lambda: why(program))
    program.terminate()
    program.wait()
until(lambda: not shown(program), processes)
assert "start" in causes_in_run("large", "1 for 1 .. 2e7"), homed({"op": "log"})
)py",
                      "--rate=100");
}

TEST(SlowAway, AQueuedProgramStandsStillFromTheOfferButNotForASilentHost) {
  expect_beside_queue(R"py(
import glob, signal
def state(program): return open(f"/proc/{program.pid}/stat").read().rpartition(")")[2].split()[0]
subprocess.run([omctl, "run", "-n", "node2", "true"], check=True)
record, = glob.glob(os.environ["OMIG_DIR"] + "/../node2/hosts/*.json")
os.kill(host := int(os.path.basename(record).partition(".")[0]), signal.SIGSTOP)
try:
    program = perl("counter", "1 while 1")
    until(lambda: state(program) == "t", lambda: why(program))
    until(lambda: state(program) == "R", lambda: why(program))
    assert not causes_of(program), homed({"op": "log"})
finally:
    os.kill(host, signal.SIGCONT)
until(lambda: shown(program).get("where") == "away", lambda: why(program))
)py");
}

// Its first thread only waits, as that of xz does. A socket that its parent has leaked to it serves nobody.
TEST(SlowAway, AProgramThatRewritesItsMemoryIsSentOnceFromAQueueUnlessItServes) {
  expect_beside_queue(R"py(
def first_move(prelude, **options):
    set_stay("on")
    writer = perl("writer", prelude + """use threads; threads->create(sub {
      my $pages = 'x'; $pages x= 8e7; while (1) { ++vec $pages, 4000 * $_, 8 for 0 .. 19999 } })->join""", **options)
    until(lambda: shown(writer).get("cpu_ms", 0) > 500, processes)
    set_stay("off")
    def moves():
        return [line for line in open(os.environ["OMIG_DIR"] + "/homed.log") if f" moved {writer.pid} " in line]
    until(moves, lambda: why(writer))
    writer.kill()
    return json.loads("{" + moves()[0].split("{")[1])
import socket
leaked = socket.socket(socket.AF_UNIX)
assert 8e7 < (move := first_move("", pass_fds=[leaked.fileno()]))["bytes"] < 1e8 and not move["ahead_bytes"], move
assert (move := first_move("use POSIX; socket S, 1, 1, 0; dup2 fileno S, 70; close S;"))["ahead_bytes"] > 0, move
)py");
}

// Its averages would keep it at home for minutes.
TEST(SlowAway, AProgramLeavesWhenItTurnsFromCallsToComputing) {
  expect_beside_queue(R"py(
set_stay("on")
mark = os.environ["OMIG_DIR"] + "/loaded"
program = perl("loader", "pipe R, W; syswrite(W, 1), sysread R, $x, 1 for 1 .. 3e5; mkdir '%s'; 1 while 1" % mark)
until(lambda: os.path.exists(mark), processes)
set_stay("off")
until(lambda: shown(program).get("where") == "away", lambda: why(program))
)py");
}

// It has no sibling, and never computes for the 10 s after which the leader of its group would count as a job.
TEST(SlowAway, AProgramBelowAScriptAtATerminalLeavesAlthoughItHasSlept) {
  expect_beside_queue(R"py(
set_stay("on")
leader, terminal = pty.fork()
if leader == 0: os._exit(perl("napper", "while (1) { sleep 1; $end = time + 7; 1 while time < $end }").wait())
atexit.register(os.killpg, leader, signal.SIGKILL)
def napper(): return next((each for each in processes().values() if "/napper" in each["command"].split()[0]), {})
until(lambda: napper().get("cpu_ms", 0) > 100, processes)
set_stay("off")
until(lambda: napper().get("where") == "away", processes)
)py");
}

TEST(SlowAway, AScriptThatKeepsRunningCommandsReturns) {
  expect_beside_queue(R"py(
script = subprocess.Popen(["sh", "-c", "read go; while :; do /bin/true; done"], stdin=subprocess.PIPE)
atexit.register(script.kill)
until(lambda: homed({"op": "migrate", "pid": script.pid, "to": "node2"})["ok"], processes)
script.stdin.close()
until(lambda: "it made system calls too often while away" in why(script), lambda: why(script))
)py");
}

// homed polls for announcements during such a stream. Only an announced program is placed at its start.
TEST(SlowAway, AProgramIsPlacedDuringAndAfterAStreamOfStarts) {
  expect_beside_queue(R"py(
def is_placed(name):
    program = perl(name, "1 for 1 .. 2e7")
    program.wait()
    return any(each["pid"] == program.pid and each["cause"] == "start" for each in homed({"op": "log"})["moves"])
stream = subprocess.Popen([omctl, "run", "--lock", "sh", "-c", "while :; do /bin/true; done"])
atexit.register(stream.kill)
until(lambda: is_placed("during"), processes)
stream.kill()
until(lambda: is_placed("after"), processes)
)py");
}

// V8 allocates such a key at its start. The second one's rights have been changed before, so it needs home.
TEST(SlowAway, AProtectionKeyWithoutAccessIsAllocatedAway) {
  Lab lab(2);
  const std::string output = output_of(lab, R"py(
import ctypes
libc, own = ctypes.CDLL(None), os.getpid()
if libc.pkey_alloc(0, 1) != 1: sys.exit(print("no keys"))
libc.pkey_set(3, 0)
until(lambda: homed({"op": "migrate", "pid": own, "to": "node2"})["ok"], processes)
for _ in range(2):
    key = libc.pkey_alloc(0, 1)
    homed({"op": "why", "pid": own})
    print(key, libc.pkey_get(key), processes()[own]["where"])
print(libc.pkey_free(2), libc.pkey_free(3), libc.pkey_free(4))
)py");
  if (output == "no keys\n") GTEST_SKIP() << "This machine has no protection keys.";
  EXPECT_EQ(output, "2 1 away\n3 1 home\n0 0 -1\n");
}

TEST(SlowAway, AForkServersWorkerOpensASemaphoreWhereItIs) {
  Lab lab(2);
  EXPECT_EQ(output_of(lab, kScripts + R"py(
import multiprocessing
semaphore = multiprocessing.get_context("spawn").Semaphore(0)
server = subprocess.Popen(["/usr/bin/python3", "-uc", """import ctypes, os, sys
if os.fork(): sys.exit(os.wait()[1])
print(os.getpid())
libc = ctypes.CDLL(None)
libc.sem_open.restype = ctypes.POINTER(ctypes.c_int)
libc.sem_post(libc.sem_open(input().encode(), 0))
sys.stdin.read()"""], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
worker = int(server.stdout.readline())
until(lambda: homed({"op": "migrate", "pid": worker, "to": "node2"})["ok"], processes)
print(semaphore._semlock.name, file=server.stdin, flush=True)
semaphore.acquire()
homed({"op": "why", "pid": worker})
assert processes()[worker]["moves"] == 1, processes()[worker]
server.communicate()
)py"),
            "");
}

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
