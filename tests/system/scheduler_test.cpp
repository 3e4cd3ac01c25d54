// SPDX-License-Identifier: Apache-2.0
// The first scheduler: an overloaded node gives busy programs away by itself, their output is right, and nothing
// ping-pongs.
#include <fmt/format.h>
#include <gtest/gtest.h>
#include <poll.h>

#include <algorithm>
#include <nlohmann/json.hpp>
#include <set>
#include <sstream>

#include "tests/system/script.h"

namespace omig::test {

namespace {

using Json = nlohmann::json;

// What node 1's scheduler says that it did.
std::vector<Json> moves_told(const Lab& lab) {
  std::vector<Json> moves;
  std::istringstream lines(lab.omctl(1, {"log", "--json", "-n", "1000"}).out);
  for (std::string line; std::getline(lines, line);) moves.push_back(Json::parse(line));
  return moves;
}

TEST(Scheduler, SpreadsBusyPrograms) {
  Lab lab(4, {"--balance", "--cpu", "40"});
  // Six programs that compute for some seconds of CPU time on a node that has 0.4 of one.
  const std::string work = "my $x = 1; for (1 .. 12_000_000) { $x = ($x * 7919 + 3) % 1000003 } print \"$x\\n\"";
  Outcome native = run({.words = {"perl", "-e", work}});
  ASSERT_TRUE(native.succeeded()) << native.err;
  fs::path directory = fresh_directory("busy");
  fs::path output = directory / "out";
  std::string script;
  for (int i = 0; i < 6; i++) script += fmt::format("perl -e '{}' > {}.{} & ", work, output.string(), i);
  Child child(
      {.words = lab.on_node(1, {"bash", "-c", script + "wait"}), .environment = {{"OMIG_TEST_FIFOS", directory}}},
      directory);
  std::set<std::string> nodes;
  int moves = 0;
  auto end = Clock::now() + std::chrono::seconds(100);
  while (!child.wait_for_end(milliseconds(200)) && Clock::now() < end) {
    Outcome ps = lab.omctl(1, {"ps", "--json"});
    if (!ps.succeeded()) continue;
    int now = 0;
    const Json answer = Json::parse(ps.out);  // named: a loop over a part of a temporary outlives it
    for (const Json& each : answer.at("processes")) {
      nodes.insert(each.value("node", ""));
      now += each.value("moves", 0);
    }
    moves = std::max(moves, now);
  }
  Outcome outcome = child.outcome();
  EXPECT_TRUE(outcome.succeeded()) << outcome.describe() << outcome.err << lab.logs();
  for (int i = 0; i < 6; i++) EXPECT_EQ(read_file(fmt::format("{}.{}", output.string(), i)), native.out) << i;
  EXPECT_GE(nodes.size(), 3u) << "seen on " << nodes.size() << " nodes only\n" << lab.logs();
  const std::vector<Json> log = moves_told(lab);
  EXPECT_TRUE(std::ranges::any_of(log,
                                  [](const Json& m) {
                                    return m.value("ok", false) && m.value("from", "") == "node1" &&
                                           m.value("freeze_ms", -1.0) >= 0 &&
                                           m.value("command", "").starts_with("perl") &&
                                           m.value("reason", "").find("on node1's") != std::string::npos;
                                  }))
      << Json(log).dump(1) << lab.logs();
  // Six programs, four nodes: a handful of moves each would be restlessness.
  EXPECT_LE(moves, 20) << lab.logs();
}

// Jobs of a quarter of a second, started by shells as make does: they go to where a CPU is free as they start, the
// shells, which only wait, stay; and jobs that end at once are not worth a move.
TEST(Scheduler, NewProgramsStartWhereACpuIsFree) {
  Lab lab(3, {"--balance", "--cpu", "40"});
  const std::string jobs = omctl_path().parent_path().parent_path() / "examples" / "jobs";
  Outcome shorts = run({.words = lab.on_node(1, {jobs, "40", "4", "8"})}, milliseconds(120'000));
  EXPECT_TRUE(shorts.succeeded()) << shorts.describe() << shorts.out << lab.logs();
  const auto is_start = [](const Json& m) { return m.value("cause", "") == "start"; };
  const auto of_shorts = std::ranges::count_if(moves_told(lab), is_start);
  EXPECT_LE(of_shorts, 2) << Json(moves_told(lab)).dump(1);
  Outcome outcome = run({.words = lab.on_node(1, {jobs, "24", "6", "300"})}, milliseconds(200'000));
  EXPECT_TRUE(outcome.succeeded()) << outcome.describe() << outcome.out << lab.logs();
  EXPECT_NE(outcome.out.find("24 jobs, 0 wrong"), std::string::npos) << outcome.out;
  int started = 0, shells = 0;
  for (const Json& m : moves_told(lab)) {
    if (!is_start(m)) continue;
    const bool shell = m.value("command", "").starts_with("sh -c");
    (shell ? shells : started) += m.value("ok", false);
  }
  // Under so much load some shell may have needed as much as it takes to look like one that computes; of five or six
  // programs that are started elsewhere one says nothing.
  EXPECT_LE(shells, 1 + started / 4) << Json(moves_told(lab)).dump(1) << lab.logs();
  EXPECT_GE(started, 3) << Json(moves_told(lab)).dump(1) << lab.logs();
}

TEST(Scheduler, ForkedChildrenArePlacedLikeNewPrograms) {
  Lab lab(3, {"--balance", "--cpu", "40"});
  const Outcome outcome = run({.words = lab.on_node(1, {"perl", "-e", R"(
    for $n (1 .. 24) {
      if (!fork) { while ((times)[0] < 0.12) { 1 for 1 .. 3e5 } exit $n }
      $sum += $? >> 8 if $n > 5 && wait > 0;
    }
    $sum += $? >> 8 while wait > 0;
    print $sum)"})},
                              milliseconds(120'000));
  EXPECT_EQ(outcome.out, "300") << outcome.describe() << lab.logs();
  const auto is_placed = [](const Json& m) { return m.value("cause", "") == "start" && m.value("ok", false); };
  EXPECT_GE(std::ranges::count_if(moves_told(lab), is_placed), 3) << lab.logs();
}

TEST(Scheduler, StaticProgramsArePlacedLikeOthers) {
  Lab lab(3, {"--balance", "--cpu", "40"});
  const Outcome outcome = run({.words = lab.on_node(1, {"sh", "-c", "seq 20 | xargs -P5 -n1 $0 | grep -c done",
                                                        build_path("tests/system/static_compute")})},
                              milliseconds(120'000));
  EXPECT_EQ(outcome.out, "20\n") << outcome.describe() << lab.logs();
  const auto is_placed = [](const Json& m) { return m.value("cause", "") == "start" && m.value("ok", false); };
  EXPECT_GE(std::ranges::count_if(moves_told(lab), is_placed), 3) << lab.logs();
}

// Each has a new shell as its parent, as the compilers of SCons do.
TEST(Scheduler, ProgramsWithAClearedEnvironmentArePlacedLikeOthers) {
  Lab lab(3, {"--balance", "--cpu", "40"});
  const std::string job = R"(seq 20 | xargs -P5 -n1 env -i /bin/sh -c '/bin/sh -c "$0" && echo done' "$0" | wc -l)";
  const Outcome outcome =
      run({.words = lab.on_node(1, {"sh", "-c", job, "while [ $((i += 1)) -lt 150000 ]; do :; done"})},
          milliseconds(120'000));
  EXPECT_EQ(outcome.out, "20\n") << outcome.describe() << lab.logs();
  const auto is_placed = [](const Json& m) { return m.value("cause", "") == "start" && m.value("ok", false); };
  EXPECT_GE(std::ranges::count_if(moves_told(lab), is_placed), 3) << lab.logs();
}

// Without the freeze each attempt would find another new mapping.
TEST(Scheduler, AWorkerThatKeepsMappingFilesLeavesAtItsSecondAttempt) {
  Lab lab(2, {"--balance", "--cpu", "40"});
  EXPECT_EQ(output_of(lab, R"py(
import atexit, sys
assert homed({"op": "set", "stay": True})["ok"]
script = """import glob, mmap, os
memory, kept = os.urandom(70 << 20), []
files = [path for path in glob.glob('/usr/include/*/*.h') if os.path.getsize(path)]
while True:
    for path in files:
        with open(path) as file: kept = kept[-50:] + [mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE)]
        sum(range(100_000))
"""
workers = [subprocess.Popen([sys.executable, "-c", script]) for _ in range(4)]
for each in workers: atexit.register(each.kill)
until(lambda: all(processes().get(each.pid, {}).get("cpu_ms", 0) > 600 for each in workers), processes)
pid = workers[0].pid
assert homed({"op": "migrate", "pid": pid, "to": "node2"})["ok"]
log = open(os.environ["OMIG_DIR"] + "/host.log").read()
assert log.count(f"the move of {pid} to node2 begins anew") == 1, log
)py"),
            "");
}

TEST(Scheduler, AParentThatKeepsForkingAwayComesHome) {
  Lab lab(3, {"--balance", "--cpu", "40"});
  EXPECT_EQ(output_of(lab, R"py(
script = "for (;;) { if (!fork) { 1 for 1 .. 6e6; exit } wait if ++$n > 2 }"
parent = subprocess.Popen(["perl", "-e", "<STDIN>; " + script], stdin=subprocess.PIPE, start_new_session=True)
try:
    until(lambda: homed({"op": "migrate", "pid": parent.pid, "to": "node2"})["ok"], processes)
    parent.stdin.close()
    until(lambda: homed({"op": "where", "pid": parent.pid})["node"] == "node1", processes)
finally:
    os.killpg(parent.pid, signal.SIGKILL)
)py"),
            "");
}

// Only a program that homed has examined gets into its history.
TEST(Scheduler, TrivialProgramsAreNotExaminedAndTheirScriptCountsAsWaiting) {
  Lab lab(2);
  EXPECT_EQ(output_of(lab, R"py(
script = "while ((n < 300 || SECONDS < 3)); do /bin/true; ((++n)); done; echo $n"
os.symlink("/bin/bash", shell := os.environ["OMIG_DIR"] + "/loop")  # Under this name it has a history of its own.
runs = int(subprocess.check_output([shell, "-c", script]))
import select
processes()
daemon = os.pidfd_open(int(open(os.environ["OMIG_DIR"] + "/homed.pid").read()))
signal.pidfd_send_signal(daemon, signal.SIGTERM)
select.select([daemon], [], [])
stored = json.load(open(os.environ["OMIG_DIR"] + "/programs.json"))["programs"]
known = {os.path.basename(each["name"]): each for each in stored}
assert sum(each["runs"] for name, each in known.items() if name.startswith("true")) < runs / 5, (runs, known)
assert known["bash loop (on a stream)"]["demand"] == 0, known
)py"),
            "");
}

// Both stages are runnable nearly all the time, but away the reader would wait for home at every read.
TEST(Scheduler, AShortPipelineStaysAtHome) {
  Lab lab(2, {"--balance", "--cpu", "40", "--delay", "2"});
  const Outcome outcome = run({.words = lab.on_node(1, {"sh", "-c", "head -c 60000000 /dev/zero | dd bs=512 of=/dev/null"})},
                              milliseconds(120'000));
  EXPECT_TRUE(outcome.succeeded()) << outcome.describe() << lab.logs();
  for (const Json& move : moves_told(lab)) EXPECT_FALSE(move.value("command", "").starts_with("dd")) << move;
}

// The others would gain its CPU time, and then wait for its output. It is ended before it counts as old.
TEST(Scheduler, TheWriterOfAShortPipelineStaysAtHome) {
  Lab lab(2, {"--balance", "--cpu", "40"});
  EXPECT_EQ(output_of(lab, R"py(
for _ in range(3): assert os.system("timeout 2.5 gzip -1 </dev/urandom | gzip -9 | gzip -8 >/dev/null") == 0
)py"), "");
  for (const Json& move : moves_told(lab))
    EXPECT_FALSE(move.value("command", "") == "gzip -1" && move.value("cause", "") == "push") << move;
}

TEST(Scheduler, WhyNamesThePipeline) {
  Lab lab(2, {"--balance", "--cpu", "40"});
  EXPECT_EQ(output_of(lab, R"py(
def is_named():
    writer = subprocess.Popen(["timeout", "2.5", "yes"], stdout=subprocess.PIPE)
    reader = subprocess.Popen(["dd", "bs=64", "of=/dev/null", "status=none"], stdin=writer.stdout)
    said = []
    until(lambda: said.append(homed({"op": "why", "pid": reader.pid})) or reader.poll() is not None, lambda: said)
    return "part of a pipeline" in str(said)
until(is_named, processes)
)py"), "");
}

// The reader takes its time, so the writer is mostly runnable but keeps sleeping.
TEST(Scheduler, WhyNamesThePipelineOfAWriter) {
  Lab lab(2, {"--balance", "--cpu", "40"});
  EXPECT_EQ(output_of(lab, R"py(
def is_named():
    writer = subprocess.Popen(["gzip", "-1"], stdin=open("/dev/urandom"), stdout=subprocess.PIPE)
    reader = subprocess.Popen(["timeout", "2.5", "gzip", "-9"], stdin=writer.stdout, stdout=subprocess.DEVNULL)
    writer.stdout.close()
    said = []
    until(lambda: said.append(homed({"op": "why", "pid": writer.pid})) or reader.poll() is not None, lambda: said)
    writer.wait()
    return "part of a pipeline" in str(said)
until(is_named, processes)
)py"), "");
}

// Four guests against one program at home would be evened out if they were old.
TEST(Scheduler, WhySaysThatAYoungGuestMayBeShort) {
  Lab lab(2, {"--cpu", "40"});
  EXPECT_EQ(output_of(lab, R"py(
programs = [start(BUSY) for _ in range(5)]
def why(): return homed({"op": "why", "pid": programs[-1].pid})
try:
    for guest in programs[1:]:
        until(lambda: homed({"op": "migrate", "pid": guest.pid, "to": "node2"})["ok"], processes)
    until(lambda: "may end before a move pays off" in str(why()), why, 20)
finally:
    for program in programs: program.kill()
)py"), "");
}

// All its input is in the pipe before it starts, so it never sleeps. It is ended before it counts as old.
TEST(Scheduler, TheReaderOfAFullPipeIsNotSentAway) {
  Lab lab(2, {"--balance", "--cpu", "40", "--delay", "2"});
  EXPECT_EQ(output_of(lab, R"py(
import fcntl, subprocess
def start_reader():
    source, sink = os.pipe()
    os.write(sink, bytes(fcntl.fcntl(sink, fcntl.F_SETPIPE_SZ, 1 << 20)))
    os.close(sink)
    return subprocess.Popen(["timeout", "2", "dd", "bs=1", "of=/dev/null", "status=none"], stdin=source)
for reader in [start_reader() for _ in range(3)]: assert reader.wait() in (0, 124)
)py"), "");
  for (const Json& move : moves_told(lab)) EXPECT_FALSE(move.value("command", "").starts_with("dd")) << move;
}

// Its runs on a file make the program known as one that computes, and the last run shows that this has worked.
TEST(Scheduler, AKnownProgramIsNotPlacedAsAStageOfAPipeline) {
  Lab lab(2, {"--balance", "--cpu", "40", "--delay", "2"});
  EXPECT_EQ(output_of(lab, R"py(
import tempfile
source = tempfile.NamedTemporaryFile(buffering=0)
source.write(os.urandom(3 << 20))  # gzip would compute too little for each byte on a fast processor.
def run(command): subprocess.run(command.replace("FILE", source.name) + " >/dev/null", shell=True, check=True)
for _ in range(3): run("bzip2 -1 <FILE")
busy = start(BUSY)
try:
    until(lambda: homed({"op": "job", "pid": busy.pid, "lock": True})["ok"], processes)
    until(lambda: processes()[busy.pid]["demand"] > 0.9, processes)
    for command in ("cat FILE | bzip2 -2", "bzip2 -2 <FILE | cat", "bzip2 -3 <FILE"): run(command)
finally:
    busy.kill()
)py"), "");
  const auto was_placed = [&](const char* command) {
    return std::ranges::any_of(moves_told(lab), [&](const Json& move) {
      return move.value("command", "") == command && move.value("cause", "") == "start";
    });
  };
  EXPECT_FALSE(was_placed("bzip2 -2")) << lab.logs();
  EXPECT_TRUE(was_placed("bzip2 -3")) << lab.logs();
}

// This is the input that GNU parallel gives its jobs. Their many reads are of files.
TEST(Scheduler, AnEndedPipeAsInputDoesNotDelayPlacement) {
  Lab lab(2, {"--balance", "--cpu", "40"});
  EXPECT_EQ(output_of(lab, R"py(
import subprocess
source, sink = os.pipe()
os.close(sink)
jobs = [subprocess.Popen(["timeout", "4", "perl", "-e", "1 while 1"], stdin=source) for _ in range(3)]
for job in jobs: assert job.wait() == 124
)py"), "");
  const auto is_start = [](const Json& move) {
    return move.value("command", "").starts_with("perl") && move.value("cause", "") == "start";
  };
  EXPECT_TRUE(std::ranges::any_of(moves_told(lab), is_start)) << lab.logs();
}

TEST(Scheduler, ProgramsAreRememberedAcrossRestartsAndDamageIsSurvived) {
  Lab lab(2);
  const fs::path file = lab.state_dir(1) / "programs.json";
  // This runs a program away, and ends homed once that has seen its end.
  const auto remembered_after_a_run = [&] {
    EXPECT_EQ(output_of(lab, R"py(
words = ["perl", "-e", "$| = 1; print qq(\\n); <STDIN>; 1 for 1 .. 2e6; kill 0, getppid for 1 .. 50"]
child = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
child.stdout.readline()
until(lambda: homed({"op": "migrate", "pid": child.pid, "to": "node2"})["ok"], processes)
child.stdin.close()
os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)  # Its ledger lasts as long as its zombie.
until(lambda: child.pid not in processes(), processes)
import select
daemon = os.pidfd_open(int(open(os.environ["OMIG_DIR"] + "/homed.pid").read()))
signal.pidfd_send_signal(daemon, signal.SIGTERM)
select.select([daemon], [], [])
)py"),
              "");
    const Json programs = Json::parse(read_file(file)).at("programs");
    for (const Json& program : programs)
      if (program.value("name", "").ends_with("/perl (on a stream)")) return program;
    return Json::object();
  };
  const Json first = remembered_after_a_run();
  EXPECT_TRUE(first.value("was_away", false)) << first;
  EXPECT_GE(first.value("calls_per_s", 0.0) * std::max(0.1, first.value("cpu_ms", 0.0) / 1000), 50) << first;
  lab.restart_homed(1);
  EXPECT_EQ(remembered_after_a_run().value("runs", 0), 2);
  fs::resize_file(file, fs::file_size(file) / 2);
  lab.restart_homed(1);
  EXPECT_NE(read_file(lab.state_dir(1) / "homed.log").find("programs.json is damaged"), std::string::npos);
  EXPECT_EQ(remembered_after_a_run().value("runs", 0), 1);
}

TEST(Scheduler, AStaticProgramIsToldApartFromTheScriptThatExecutesIt) {
  Lab lab(2, {"--balance"});
  EXPECT_EQ(output_of(lab, fmt::format("STATIC = '{}'", build_path("tests/system/static_compute").string()) + R"py(
for _ in range(3):
    shell = subprocess.Popen(["sh", "-c", 'read line; exec "$0" >/dev/null', STATIC], stdin=subprocess.PIPE)
    until(lambda: shell.pid in processes(), processes)
    shell.communicate(b"\n")
until(lambda: shell.pid not in processes(), processes)
)py"),
            "");
  lab.restart_homed(1);
  const std::string history = read_file(lab.state_dir(1) / "programs.json");
  EXPECT_NE(history.find("/static_compute"), std::string::npos) << history;
}

TEST(Scheduler, AProgramIsNotChargedForTheOneThatHasExecutedIt) {
  Lab lab(2);
  EXPECT_EQ(output_of(lab, R"py(
FIRST = "<STDIN>; do { 1 for 1 .. 1e5 } until (times)[0] > 0.5; kill 0, getppid for 1 .. 300; exec @ARGV"
for node, second in ("node2", "cat"), ("node1", "tee"):
    child = subprocess.Popen(["perl", "-e", FIRST, second], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
    def listed(): return processes().get(child.pid, {})
    def was_scanned(): return homed({"op": "decay", "pid": child.pid})["calls_per_s"] > 0
    until(lambda: listed() and homed({"op": "migrate", "pid": child.pid, "to": node})["ok"], processes)
    os.write(child.stdin.fileno(), b"\n")
    until(lambda: listed().get("command") == second, processes)
    until(lambda: os.write(child.stdin.fileno(), b"\n") and was_scanned(), processes)
    child.communicate()
    until(lambda: not listed(), processes)
)py"),
            "");
  lab.restart_homed(1);
  const Json history = Json::parse(read_file(lab.state_dir(1) / "programs.json"));
  int found = 0;
  for (const Json& program : history.at("programs")) {
    const std::string name = fs::path(program.value("name", "")).filename();
    if (name != "cat (on a stream)" && name != "tee (on a stream)") continue;
    ++found;
    EXPECT_LT(program.value("cpu_ms", 0.0), 250) << program;
    EXPECT_FALSE(program.value("was_away", true)) << program;
  }
  EXPECT_EQ(found, 2) << history;
}

TEST(Scheduler, AnArrivalThatForksAndEndsAtOnceLeavesNoReservation) {
  Lab lab(2);
  EXPECT_EQ(output_of(lab, R"py(
def node2(): return next(n for n in homed({"op": "nodes"}, "node2")["nodes"] if n["name"] == "node2")
for _ in range(3):
    subprocess.run(["omctl", "run", "-n", "node2", "--", "perl", "-e", "<STDIN> unless fork"], stdin=os.pipe()[0],
                   stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)
until(lambda: node2()["reserved"] == 0, node2, 20)
print(len(homed({"op": "ps"}, "node2")["guests"]))
)py"),
            "3\n");
}

// A pool's workers all start before homed has seen the first of them.
TEST(Scheduler, AProgramIsKnownBeforeItsNextRunAndAfterARestart) {
  Lab lab(2, {"--balance"});
  EXPECT_EQ(output_of(lab, R"py(
for _ in range(2):
    subprocess.run(["perl", "-e", "do { 1 for 1 .. 1e6 } until (times)[0] > 0.3"], stdin=subprocess.DEVNULL, check=True)
until(lambda: os.path.exists(os.environ["OMIG_DIR"] + "/known/perl"), processes)
)py"),
            "");
  lab.restart_homed(1);
  EXPECT_TRUE(fs::exists(lab.state_dir(1) / "known/perl"));
}

TEST(Scheduler, WorkersAtATerminalAreNotInteractive) {
  Lab lab(2, {"--balance", "--cpu", "20"});
  EXPECT_EQ(output_of(lab, R"py(
parent, terminal = pty.fork()
if parent == 0:
    for _ in range(2):
        if os.fork() == 0:
            while True:  # It never computes for the 10 s after which any process counts as a job.
                time.sleep(0.6)
                end = time.monotonic() + 5
                while time.monotonic() < end: pass
    os.wait()
    os._exit(1)
try:
    until(lambda: any(p["where"] == "away" and os.getpgid(pid) == parent for pid, p in processes().items()), processes)
    print("parent's moves:", processes()[parent]["moves"])
finally:
    os.killpg(parent, signal.SIGKILL)
)py"),
            "parent's moves: 0\n");
}

// Three busy programs on 0.4 of a CPU, under a policy that leaves them there until it is changed while they run.
TEST(Scheduler, ThePolicyCanBeChangedWhileItRuns) {
  Lab lab(2, {"--balance", "--cpu", "40"});
  EXPECT_EQ(output_of(lab, R"(
answer = homed({"op": "policy", "name": "nonsense"})
assert not answer["ok"] and "openmosix" in answer["reason"], answer
assert homed({"op": "policy", "name": "home"})["ok"]
busy = [start(BUSY) for _ in range(3)]
try:
    limit = time.monotonic() + 30
    # A program is no candidate between its exec and the start of libomig.so.
    while "decision" not in homed({"op": "why", "pid": busy[0].pid}) and time.monotonic() < limit: time.sleep(0.01)
    while True:  # until it would have moved them: the other rule says so
        why = homed({"op": "why", "pid": busy[0].pid})
        assert why["policy"] == "home" and "moves nothing" in why.get("decision", ""), why
        nodes = homed({"op": "nodes"})["nodes"]
        if sum(n["runnable"] for n in nodes if n["self"]) > 2.5 or time.monotonic() > limit: break
        time.sleep(0.1)
    time.sleep(1.5)  # a round of decisions, and a half
    log = homed({"op": "log"})
    own = {b.pid for b in busy}  # this script itself may have been started elsewhere before it could say a word
    assert not [m for m in log["moves"] if m["pid"] in own], log
    assert homed({"op": "policy", "name": "omig"})["ok"]
    log = homed({"op": "log", "after": log["last"], "wait": True})
    assert log["moves"], log
    print("moved", [n["policy"] for n in homed({"op": "nodes"})["nodes"] if n["self"]])
finally:
    for b in busy: b.kill()
)"),
            "moved ['omig']\n");
}

}  // namespace

}  // namespace omig::test
