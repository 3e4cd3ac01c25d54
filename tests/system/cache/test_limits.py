# SPDX-License-Identifier: Apache-2.0
"""Resource limits bind a guest, which can still come home at one of them."""
import os
import resource
import signal
import unittest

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

    def test_it_sets_a_tighter_one_at_home_and_stays(self) -> None:
        for step, flag in (limit("AS", 100 * MIB), "-v"), (limit("NOFILE", 0), "-n"):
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


if __name__ == "__main__":
    unittest.main()
