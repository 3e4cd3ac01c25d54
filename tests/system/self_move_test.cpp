// SPDX-License-Identifier: Apache-2.0
// A program that has its own child move it: the child leaves vfork by exec and asks at home, before its parent, away,
// has heard that the vfork is over.
#include <gtest/gtest.h>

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

}  // namespace

}  // namespace omig::test
