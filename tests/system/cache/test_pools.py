# SPDX-License-Identifier: Apache-2.0
"""Threads that start together get their deputies in batches, and the spare ones never show."""
import contextlib
import os
import signal
import unittest
from pathlib import Path

from workers import Case, Worker, forced_returns, homed, until, waits_in


class ThreadPools(Case):
    def setUp(self):
        super().setUp()
        self.prepare(self.native, self.away)

    @staticmethod
    def prepare(*workers):
        for worker in workers:
            worker.run("import threading; libc = ctypes.CDLL(None); go = threading.Event(); got = []; pool = []",
                       "def start(count, work=int):\n for _ in range(count):\n"
                       "  pool.append(threading.Thread(target=lambda: (got.append(work()), go.wait())))\n"
                       "  pool[-1].start()",
                       "def finish():\n go.set()\n while pool: pool.pop().join()\n go.clear()")

    def test_they_share_their_round_trips(self):
        """One by one, they would take 64."""
        self.assertLess(waits_in(self.away, "start(32, lambda: libc.prctl(15, b'worker'))", call="clone"), 40)

    def test_the_program_finds_only_its_own_threads(self):
        self.once("start(5)", "len(os.listdir('/proc/self/task'))", "start(9)",
                  "[line for line in open('/proc/self/status') if line.startswith('Threads')]")

    def test_another_thread_sees_none_while_they_are_made(self):
        """Python's own start of a thread would hold the others up."""
        self.once("now = threading.Event(); tasks = os.open('/proc/self/task', 0)",
                  "start(1, lambda: now.wait() and max(os.fstat(tasks).st_nlink for _ in range(3))); start(15)",
                  "now.set(); libc.pthread_create(ctypes.byref(ctypes.c_long()), None, libc.pause, None)",
                  "finish()", "max(got) < 25")

    def test_it_goes_home_when_home_has_no_descriptors_for_more(self):
        worker = Worker(self.root)
        self.addCleanup(worker.close)
        self.prepare(worker)
        worker.run("resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))")
        worker.move("node2")
        self.assertEqual(worker.run("start(120)", "finish()", "len(got)")[-1], "120")
        self.assertIn("more threads", forced_returns(worker.pid)[0])

    def test_spare_deputies_end_without_a_further_call(self):
        before = len(os.listdir(f"/proc/{self.away.pid}/task"))
        self.away.run("start(9)")
        until(lambda: len(os.listdir(f"/proc/{self.away.pid}/task")) == before + 9)

    def test_later_threads_inherit_what_their_creator_has_changed(self):
        self.once("state = lambda: (os.nice(0), open('/proc/thread-self/comm').read())",
                  "start(5)", "libc.prctl(15, b'new')", "start(1, state)", "finish()",
                  "start(5)", "os.nice(2)", "start(1, state)", "finish()", "sorted(filter(None, got))")

    def test_the_process_ends_as_natively_while_it_has_spare_ones(self):
        for step, status in (("os._exit(3)", 3), ("ctypes.string_at(0)", -signal.SIGSEGV),
                             ("os.execv('/bin/sh', ['sh', '-c', 'exit 7'])", 7)):
            worker = self.worker()
            self.prepare(worker)
            worker.move("node2")
            worker.send("resource.setrlimit(resource.RLIMIT_CORE, (0, 0))", "start(9)", step)
            self.assertEqual(worker.process.wait(), status)

    def test_a_child_is_stopped_while_it_starts_threads_and_its_parent_forks(self):
        """All processes of a visit share the kernel's choice of the next id."""
        self.once("def churn():\n thread = ctypes.c_long()\n while True:\n"
                  "  libc.pthread_create(ctypes.byref(thread), None, libc.getpid, None)\n"
                  "  libc.pthread_join(thread, None)",
                  "def stop_often():\n start(4, churn)\n"
                  " while True: os.getppid(); os.kill(os.getpid(), signal.SIGSTOP)",
                  "def is_stopped():\n status = os.waitpid(child, os.WUNTRACED)[1]\n"
                  " os.waitpid(os.fork() or os._exit(0), 0); os.kill(child, signal.SIGCONT)\n"
                  " return os.WIFSTOPPED(status)",
                  "child = os.fork() or stop_often()", "all(is_stopped() for _ in range(15))",
                  "os.kill(child, signal.SIGKILL)")

    def test_a_long_stop_while_a_deputy_connects(self):
        """homed ends a connection that says nothing for some seconds."""
        pid = self.away.pid

        def connecting():
            """Returns the sockets of the threads that have been stopped in `connect`."""
            calls = []
            for thread in os.listdir(f"/proc/{pid}/task"):
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    calls.append(Path(f"/proc/{pid}/task/{thread}/syscall").read_text().split())
            return [os.stat(f"/proc/{pid}/fd/{int(call[1], 16)}").st_ino for call in calls if call[0] == "42"]

        def is_caught():
            os.kill(pid, signal.SIGSTOP)
            os.waitpid(pid, os.WUNTRACED)
            return connecting() or os.kill(pid, signal.SIGCONT)

        def is_established(inode):
            rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
            return any(row[3] == "01" and row[9] == str(inode) for row in rows)

        self.away.send("while not os.path.exists('stop'): start(9); finish(); os.getpriority(0, 0)", "len(got) % 9")
        until(is_caught)
        inode = connecting()[0]
        until(lambda: is_established(inode))
        until(lambda: not is_established(inode))
        open("stop", "w").close()
        os.kill(pid, signal.SIGCONT)
        self.assertEqual(self.away.receive()[-1], "0")

    def test_between_moves(self):
        self.away.send("while not os.path.exists('stop'): start(9); finish()", "len(got) % 9")
        for node in ("node3", "node2", "node3", "node2"):
            until(lambda: homed({"op": "migrate", "pid": self.away.pid, "to": node})["ok"])
        (self.root / "stop").touch()
        self.assertEqual(self.away.receive()[1], "0")


if __name__ == "__main__":
    unittest.main()
