# SPDX-License-Identifier: Apache-2.0
"""Resource limits bind a guest, which can still come home at one of them."""
import os
import re
import resource
import select
import signal
import subprocess
import unittest
from pathlib import Path

from workers import Case, Worker, forced_returns, homed, until

MIB = 1 << 20
PREPARATION = """
libc = ctypes.CDLL(None)
def take(size, protection=3):
    return libc.mmap(None, ctypes.c_size_t(size), protection, 0x22, -1, None) != -1
def fill():
    while take(16384): pass
"""


def limit(name: str, value: int) -> str:
    return f"resource.setrlimit(resource.RLIMIT_{name}, ({value}, {value}))"


class TightLimits(Case):
    def setUp(self) -> None:
        super().setUp()
        self.once(PREPARATION)

    def check_return(self, *steps: str) -> None:
        self.once(*steps)
        self.away.move("node1")
        self.once(f"take({32 * MIB})")

    def test_with_all_its_addresses_used(self) -> None:
        self.check_return(limit("AS", 200 * MIB), "fill()")

    def test_with_threads_and_all_its_data_used(self) -> None:
        threads = "for _ in range(20): threading.Thread(target=libc.pause).start()"
        self.check_return("import threading", limit("DATA", 300 * MIB), threads, "fill()")

    def test_reserved_addresses_are_no_data(self) -> None:
        self.check_return(limit("DATA", 100 * MIB), f"take({500 * MIB}, 0)")

    def test_another_users_stack_grows_away(self) -> None:
        """Only root can move a process that has changed its user, and may lack the right to ask for its limits."""
        if os.geteuid() != 0:
            self.skipTest("it needs root")
        self.native.run("import functools, sys; sys.setrecursionlimit(10_000)", "os.setuid(65534)")
        self.native.move("node2")
        self.assertEqual(self.native.run("len(repr(functools.reduce(lambda a, _: [a], range(5000), 0)))"), ["10001"])

    def test_it_forks_with_all_its_descriptors_used(self) -> None:
        worker = self.worker(preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256)))
        worker.move("node2")
        self.assertEqual(worker.run("while True: os.open('/dev/null', 0)", "child = os.fork() or os._exit(3)",
                                    "os.wait() == (child, 3 << 8)", "os.wait()"), ["EMFILE", "None", "True", "ECHILD"])

    def test_it_sets_a_tighter_one_at_home_and_stays(self) -> None:
        for step, flag in (limit("AS", 100 * MIB), "-v"), (limit("NOFILE", 0), "-n"), (limit("SIGPENDING", 0), "-i"):
            worker = Worker(self.root)
            self.addCleanup(worker.close)
            worker.move("node2")
            self.assertEqual(worker.run(PREPARATION, f"take({200 * MIB})", step), ["None", "True", "None"])
            self.assertIn(f"ulimit {flag}", "".join(forced_returns(worker.pid)))
            self.assertIn(f"ulimit {flag}", homed({"op": "migrate", "pid": worker.pid, "to": "node2"})["reason"])


class LimitsFromOutside(Case):
    """Another process sets them at home, as `prlimit --pid` does."""

    def test_memory_is_limited_and_freed_again(self) -> None:
        self.once(PREPARATION)
        for soft, is_given in (1 << 30, "False"), (resource.RLIM_INFINITY, "True"):
            resource.prlimit(self.away.pid, resource.RLIMIT_AS, (soft, resource.RLIM_INFINITY))
            until(lambda: self.away.run(f"take({2 << 30}, 0)") == [is_given])

    def test_cpu_time_ends_a_computation(self) -> None:
        self.away.send("while True: pass")
        resource.prlimit(self.away.pid, resource.RLIMIT_CPU, (1, 1))
        self.assertEqual(self.away.process.wait(30), -signal.SIGKILL)


class HostLimits(Case):
    """The guests of one user on a node share the limits of their host."""

    def limit_host(self, soft: int, name: str = "nofile") -> None:
        """Root may lack the right to change another user's limits, so this becomes the host's user."""
        (record,) = (Path(os.environ["OMIG_DIR"]).parent / "node2/hosts").glob("*.json")
        status = Path(f"/proc/{record.stem}/status").read_text()
        user, group = (int(re.search(rf"\n{kind}:\t(\d+)", status)[1]) for kind in ("Uid", "Gid"))
        ids = {"user": user, "group": group} if os.getuid() == 0 else {}
        subprocess.run(["prlimit", "--pid", record.stem, f"--{name}={soft}:"], cwd="/", check=True, **ids)

    def lift_limit(self) -> None:
        self.limit_host(resource.getrlimit(resource.RLIMIT_NOFILE)[1])

    def setUp(self) -> None:
        super().setUp()
        self.addCleanup(self.lift_limit)

    def test_a_guest_that_maps_many_files_goes_home_in_time(self) -> None:
        for number in range(300):
            Path(f"d/{number}").write_text(str(number))
        worker = Worker(self.root)
        self.addCleanup(worker.close)
        worker.move("node2")
        self.limit_host(200)
        worker.send("kept = [mmap.mmap(os.open(f'd/{n}', 0), 0, mmap.MAP_PRIVATE) for n in range(300)]",
                    "sum(int(each[:]) for each in kept)")
        until(lambda: homed({"op": "where", "pid": worker.pid})["node"] == "node1")
        self.assertEqual(worker.receive(), ["None", str(sum(range(300)))])
        self.assertIn("too few descriptors", forced_returns(worker.pid)[0])

    def test_blocked_writers_leave_a_thread_for_their_reader(self) -> None:
        if os.getuid() != 0:
            self.skipTest("the limit would count all processes of this user")
        self.away.run("import threading; gate, (drain, sink) = threading.Event(), os.pipe()",
                      "def write(): gate.wait(); os.write(sink, bytes(1 << 17))",
                      "writers = [threading.Thread(target=write) for _ in range(40)]", "[w.start() for w in writers]")
        self.addCleanup(self.limit_host, resource.getrlimit(resource.RLIMIT_NPROC)[0], "nproc")
        self.limit_host(1, "nproc")
        self.away.send("gate.set(); left = 40 << 17", "while left: left -= len(os.read(drain, 1 << 16))", "left")
        self.assertTrue(select.select([self.away.process.stdout], [], [], 30)[0], "the guest hangs")
        self.assertEqual(self.away.receive()[2], "0")

    def test_a_return_waits_until_there_are_some(self) -> None:
        worker = Worker(self.root)
        self.addCleanup(worker.close)
        worker.move("node2")
        self.limit_host(3)
        worker.send("'worker.py' in open('/proc/self/cmdline').read()", "len(mmap.mmap(-1, 4096))")
        log = Path(os.environ["OMIG_DIR"]).parent / "node2/host.log"
        until(lambda: f"{worker.pid} could not go home" in log.read_text())
        self.lift_limit()
        until(lambda: homed({"op": "where", "pid": worker.pid})["node"] == "node1")
        self.assertEqual(worker.receive(), ["True", "4096"])


if __name__ == "__main__":
    unittest.main()
