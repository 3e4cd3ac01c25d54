// SPDX-License-Identifier: Apache-2.0
// A program that has its own child move it: the child leaves vfork by exec and asks at home, before its parent, away,
// has heard that the vfork is over.
#include <gtest/gtest.h>

#include "lib/abi/landlock.h"
#include "tests/system/compare.h"

namespace omig::test {

namespace {

TEST(SelfMove, AVforkThatIsJustOverKeepsNobody) {
  const std::string script = R"(
import os, subprocess, sys
for i in range(60):
    for where in ("node2", "home"):
        asked = subprocess.run([sys.argv[1], "migrate", str(os.getpid()), where], capture_output=True, text=True)
        if asked.returncode != 0: print(i, where, asked.stderr, end="")
print("moved")
)";
  // Several at once: alone the parent is nearly always faster.
  const std::string three = R"(for i in 1 2 3; do "$@" & done; wait)";
  Outcome outcome =
      run({.words = shared_lab().on_node(1, {"sh", "-c", three, "sh", "python3", "-c", script, omctl_path()})},
          milliseconds(240'000));
  EXPECT_EQ(outcome.out, "moved\nmoved\nmoved\n") << outcome.describe() << outcome.err;
}

// A pre-copy stops it before the freeze does, which then finds the sleep as restart_syscall.
TEST(SelfMove, ASleepDoesNotKeepALargeProgramAway) {
  const std::string script = R"PY(
import ctypes, os, subprocess, sys, threading
omctl = sys.argv[1]
large = b"x" * (32 << 20)
sleeper = threading.Thread(target=ctypes.CDLL(None).sleep, args=(1000,), daemon=True)
sleeper.start()
while open(f"/proc/self/task/{sleeper.native_id}/syscall").read().split()[0] != "230": os.sched_yield()
for to in "node2", "node3", "home": subprocess.run([omctl, "migrate", str(os.getpid()), to], check=True)
print("done")
)PY";
  const Outcome outcome =
      run({.words = shared_lab().on_node(1, {"python3", "-c", script, omctl_path()})}, milliseconds(60'000));
  EXPECT_EQ(outcome.out, "done\n") << outcome.describe() << outcome.err;
}

// `syscall` takes the number in a register, as all waits of musl and glibc 2.41 do. So the code does not show which
// call a second stop has interrupted. The first stop is that of a pre-copy, or SIGSTOP.
TEST(SelfMove, AWaitThatWasStoppedBeforeGoesOn) {
  const std::string script = R"PY(
import ctypes, os, select, struct, subprocess, sys, threading
omctl, first_stop = sys.argv[1:]
syscall, ended = ctypes.CDLL(None).syscall, []
def wait(name, *call): ended.append((name, syscall(*(ctypes.c_long(n) for n in (*call, 0, 0, 0, 0)))))
def at(*fields, kept=[]):
    kept.append(ctypes.create_string_buffer(struct.pack(*fields)))
    return ctypes.addressof(kept[-1])
def await_call(thread, number):
    while open(f"/proc/self/task/{thread.native_id}/syscall").read().split()[0] != str(number): os.sched_yield()
reader, writer = os.pipe()
calls = [("poll", 7, at("ihh", reader, select.POLLIN, 0), 1, -1),
         ("timed poll", 7, at("ihh", reader, select.POLLIN, 0), 1, 1000_000),
         ("empty poll", 7, 0, 0, -1),
         ("nanosleep", 35, at("ll", 1000, 0), at("ll", 0, 0)),
         ("clock_nanosleep", 230, 1, 0, at("ll", 1000, 0), at("ll", 0, 0)),
         ("futex", 202, at("i", 0), 128, 0, at("ll", 1000, 0))]
threads = [threading.Thread(target=wait, args=call, daemon=True) for call in calls]
for thread, call in zip(threads, calls):
    thread.start()
    await_call(thread, call[1])
if first_stop == "pre-copy":
    large = b"x" * (32 << 20)
else:
    all_stop = "while grep -h ^State /proc/$PPID/task/*/status | grep -qv stopped; do :; done"
    subprocess.run(f"kill -STOP $PPID; {all_stop}; kill -CONT $PPID", shell=True, check=True)
for to in "node2", "node3", "home": subprocess.run([omctl, "migrate", str(os.getpid()), to], check=True)
os.write(writer, b"x")
for thread in threads[:2]: thread.join()
print(sorted(ended))
)PY";
  for (const char* first_stop : {"pre-copy", "SIGSTOP"}) {
    const Outcome outcome = run({.words = shared_lab().on_node(1, {"python3", "-c", script, omctl_path(), first_stop})},
                                milliseconds(60'000));
    EXPECT_EQ(outcome.out, "[('poll', 1), ('timed poll', 1)]\n") << first_stop << outcome.describe() << outcome.err;
  }
}

// The program first forbids itself TCP, and then Unix sockets too, with and without memory for a pre-copy.
TEST(SelfMove, ASandboxWithoutAWayOutIsNamedAsTheReason) {
  if (abi::landlock_version() < 9) GTEST_SKIP() << "Landlock here cannot forbid Unix sockets";
  const std::string script = R"PY(
import ctypes, os, struct, subprocess, sys
libc, CONNECT, RESOLVE_UNIX, SET_NO_NEW_PRIVS = ctypes.CDLL(None), 2, 1 << 16, 38
shell = subprocess.Popen(["sh"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)  # It can reach homed.
def forbid(files, network):
    rules = libc.syscall(444, struct.pack("QQ", files, network), ctypes.c_size_t(16), 0)
    assert libc.prctl(SET_NO_NEW_PRIVS, *map(ctypes.c_long, (1, 0, 0, 0))) == 0 and libc.syscall(446, rules, 0) == 0
def move(to):
    before = os.listdir("/proc/self/fd")
    print(f'said=$({sys.argv[1]} migrate {os.getpid()} {to} 2>&1); echo $? $said', file=shell.stdin, flush=True)
    said = shell.stdout.readline()
    print(said.split()[0] == "0", "its own sandbox" in said, os.listdir("/proc/self/fd") == before)
forbid(0, CONNECT)
move("node2")
move("home")
forbid(RESOLVE_UNIX, 0)
move("node2")
large = b"x" * (32 << 20)
move("node2")
)PY";
  const Outcome outcome =
      run({.words = shared_lab().on_node(1, {"python3", "-c", script, omctl_path()})}, milliseconds(60'000));
  EXPECT_EQ(outcome.out, "True False True\nTrue False True\nFalse True True\nFalse True True\n")
      << outcome.describe() << outcome.err;
}

}  // namespace

}  // namespace omig::test
