// SPDX-License-Identifier: Apache-2.0
// A program with many relocations is placed before its loader has run, once homed has seen what a later move carries.
#include <gtest/gtest.h>

#include "tests/system/script.h"

namespace omig::test {
namespace {

// The library's constructor runs before that of libomig.so. It waits at a gate, so a program that leaves meanwhile
// cannot have been placed from there.
constexpr const char* kLoaderTools = R"py(
import atexit, tempfile
os.chdir(tempfile.mkdtemp(dir=os.environ["OMIG_DIR"]))
open("table.c", "w").write(r'''
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>
char target;
char *table[POINTERS] = {[0 ... POINTERS - 1] = &target};
void pass_gate(void) { char byte; if (getenv("GATE") && read(atoi(getenv("GATE")), &byte, 1) != 1) _exit(3); }
__attribute__((constructor)) static void begin(void) { pass_gate(); if (getenv("LOCKS")) mlock(&target, 1); }
''')
open("main.c", "w").write(r'''
#include <stdio.h>
#include <time.h>
extern char target, **table_of(void);
void pass_gate(void);
int main(void) {
  for (int i = 0; i < 5000 || clock() < CLOCKS_PER_SEC / 4; i++)
    for (volatile int j = 0; j < 10000; j++) {}
  for (int i = 0; i < 5000; i++) clock();
  dprintf(1, "computed\n");
  pass_gate();
  int right = 0;
  for (int i = 0; i < POINTERS; i++) right += table_of()[i] == &target;
  return right != POINTERS;
}
''')
open("table.c", "a").write("char **table_of(void) { return table; }\n")
def build(name, pointers):
    flags = ["gcc", f"-DPOINTERS={pointers}", "-fPIC"]
    subprocess.run([*flags, "-shared", "table.c", "-o", f"lib{name}.so"], check=True)
    subprocess.run([*flags, "main.c", os.path.abspath(f"lib{name}.so"), "-o", name], check=True)
def is_listed(name): return os.path.exists(f"{os.environ['OMIG_DIR']}/early/{name}")
def starts(name):
    moves = homed({"op": "log", "n": 1000})["moves"]
    return sum(move["ok"] and move["cause"] == "start" and name in move["command"] for move in moves)
def run(name): return subprocess.run([f"./{name}"], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=True)
def where(pid): return processes().get(pid, {}).get("where")
def away_at_gate(launch, **variables):
    """Returns the pid, and the descriptor that opens its gate. Its output is in the file `out`."""
    for _ in range(5):  # homed may examine a launcher just as that executes the program, and then misses the start.
        gate, opener = os.pipe()
        os.set_inheritable(gate, True)
        before = starts("large")
        with open("out", "w") as out:
            pid = launch({**os.environ, "GATE": str(gate), **variables}, out.fileno())
        os.close(gate)
        try:
            until(lambda: starts("large") > before and where(pid) == "away", processes, 10)
            return pid, opener
        except AssertionError:
            os.write(opener, b"xx")
            os.waitpid(pid, 0)
    sys.exit("it never leaves before the constructor of libomig.so")
def by_fork(arguments):
    def launch(environment, out):
        if pid := os.fork(): return pid
        os.dup2(out, 1)
        os.execve(arguments[0], arguments, environment)
    return launch
def by_spawn(environment, out):
    return os.posix_spawn("./large", ["./large"], environment, file_actions=[(os.POSIX_SPAWN_DUP2, out, 1)])
os.dup2(os.open("/dev/null", os.O_RDONLY), 0)
build("large", 500000)
busy = [subprocess.Popen(["omctl", "run", "--lock", "--", sys.executable, "-c", BUSY]) for _ in range(2)]
atexit.register(lambda: [each.kill() for each in busy])
until(lambda: run("large") and is_listed("large"), lambda: starts("large"))
)py";

std::string outcome_of(const std::string& script) {
  Lab lab(2, {"--balance", "--cpu", "60"});
  return output_of(lab, kLoaderTools + script);
}

TEST(EarlyStart, AProgramLeavesInItsLoaderAndComesHomeWhole) {
  EXPECT_EQ(outcome_of(R"py(
launchers = [by_fork(["./large"]), by_fork(["/bin/sh", "-c", "exec ./large"]), by_fork(["/usr/bin/env", "./large"])]
for launch in [*launchers, by_spawn]:
    pid, gate = away_at_gate(launch)
    os.write(gate, b"x")
    until(lambda: open("out").read() == "computed\n", processes)
    # libomig.so must have found its page, or each call of clock() would have been trapped.
    trapped = processes()[pid]["calls_local"]
    assert homed({"op": "migrate", "pid": pid, "to": "home"})["ok"]
    os.write(gate, b"x")
    print(os.waitpid(pid, 0)[1], trapped < 1000 or trapped)
)py"),
            "0 True\n0 True\n0 True\n0 True\n");
}

TEST(EarlyStart, AProgramWhoseLoaderNeedsHomeIsPlacedAfterItFromThenOn) {
  EXPECT_EQ(outcome_of(R"py(
pid, gate = away_at_gate(by_fork(["./large"]), LOCKS="yes")
os.write(gate, b"xx")
print(os.waitpid(pid, 0)[1], is_listed("large"))
before = starts("large")
until(lambda: run("large") and starts("large") > before + 1, processes)
print(is_listed("large"))
)py"),
            "0 False\nFalse\n");
}

TEST(EarlyStart, NeitherABadEnvironmentNorAWrapperOfTheSameNameDoesHarm) {
  EXPECT_EQ(outcome_of(R"py(
import ctypes
libc = ctypes.CDLL(None, use_errno=True)
arguments = (ctypes.c_char_p * 2)(b"large", None)
for environment in ctypes.c_void_p(8), (ctypes.c_void_p * 2)(8, None):
    print(libc.execve(b"./large", arguments, environment), os.strerror(ctypes.get_errno()))
print(libc.execve(ctypes.c_void_p(8), arguments, None), os.strerror(ctypes.get_errno()))
os.mkdir("proxy")
subprocess.run(["cp", "/bin/true", "proxy/large"], check=True)
for _ in range(5): run("proxy/large")
print(is_listed("large"))
)py"),
            "-1 Bad address\n-1 Bad address\n-1 Bad address\nTrue\n");
}

TEST(EarlyStart, AProgramWithFewRelocationsIsNotListed) {
  EXPECT_EQ(outcome_of(R"py(
build("small", 1000)
until(lambda: run("small") and starts("small") > 4, processes)
print(is_listed("small"))
)py"),
            "False\n");
}

}  // namespace
}  // namespace omig::test
