// SPDX-License-Identifier: Apache-2.0
// homed does not read /proc for processes that do not run. What happens to one of many must be noticed all the same.
#include <gtest/gtest.h>

#include "tests/system/script.h"

namespace omig::test {

namespace {

// There are more sleepers than one scan inspects. The script changes the last ones only after a renice of the first
// has arrived, so that homed has seen all of them idle.
TEST(IdleProcesses, ChangesAtHomeReachOneOfManySleepingGuests) {
  const std::string script = R"py(
import ctypes
sleepers = [subprocess.Popen(["sleep", "1000"]) for _ in range(23)]
# A guest that waits for a forwarded call does not show a stop. This one sleeps on the visited node.
stopped = subprocess.Popen([sys.executable, "-uc", "import time; print(); time.sleep(1000)"], stdout=subprocess.PIPE)
stopped.stdout.readline()
sleepers.append(stopped)
def guests(): return {g["pid"]: g["local_pid"] for g in homed({"op": "ps"}, "node2")["guests"] if g.get("local_pid")}
def state(pid): return open("/proc/%d/stat" % guests()[pid]).read().rsplit(")", 1)[1].split()[0]
def renice(pid):
    os.setpriority(os.PRIO_PROCESS, pid, 19)
    until(lambda: os.getpriority(os.PRIO_PROCESS, guests()[pid]) == 19, lambda: "not reniced")
try:
    for each in sleepers:
        until(lambda: homed({"op": "migrate", "pid": each.pid, "to": "node2"})["ok"], lambda: "not moved")
    until(lambda: all(each.pid in guests() for each in sleepers), guests)
    renice(sleepers[0].pid)
    reniced, signalled, killed = sleepers[-4:-1]
    renice(reniced.pid)
    assert ctypes.CDLL(None).tgkill(signalled.pid, signalled.pid, signal.SIGUSR1) == 0
    assert signalled.wait(60) == -signal.SIGUSR1
    stopped.send_signal(signal.SIGSTOP)
    until(lambda: state(stopped.pid) in "tT", lambda: "not stopped")
    stopped.send_signal(signal.SIGCONT)
    until(lambda: state(stopped.pid) not in "tT", lambda: "still stopped")
    killed.kill()
    until(lambda: killed.pid not in processes() and killed.pid not in guests(), lambda: "still there")
    print("noticed")
finally:
    for each in sleepers: each.kill()
)py";
  EXPECT_EQ(output_of(shared_lab(), script), "noticed\n");
}

// A child that only forks does not announce itself, so the scan has to find it.
TEST(IdleProcesses, AForkedSleeperIsFoundAndCountsWhenItWakes) {
  const std::string script = R"py(
wait, wake = os.pipe()
pid = os.fork()
if pid == 0:
    os.read(wait, 1)
    while True: pass
try:
    until(lambda: processes().get(pid, {}).get("demand") == 0, processes)
    os.write(wake, b"x")
    until(lambda: processes()[pid]["demand"] == 1, processes)
    print("counted")
finally:
    os.kill(pid, signal.SIGKILL)
)py";
  EXPECT_EQ(output_of(shared_lab(), script), "counted\n");
}

}  // namespace

}  // namespace omig::test
