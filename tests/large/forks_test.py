#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""Forks and signals at the fault points of a move, and what omig says when it ends a process."""
import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import unittest
from collections.abc import Callable
from pathlib import Path

import support
from moves_test import children_of, environment, is_stopped
from support import OMCTL, Lab, wait_for

# It prints the value of each line. Only its workers use the libraries and the semaphores that it maps. They verify
# those and the heap where they are, go home to map shared memory, and verify them again.
PARENT = """
import ctypes, mmap, os, sys, zlib, _multiprocessing
heap = os.urandom(1 << 20) * 40
expected = zlib.adler32(heap)
uses = {"_bz2": "BZ2Compressor().flush()", "_decimal": "Decimal(2).sqrt()", "_lzma": "LZMACompressor().flush()",
        "_json": "encode_basestring('x')", "_sqlite3": "connect(':memory:').execute('select 1')"}
locks, (gate, opener) = [], os.pipe()

def library():
    __import__(next((name for name in uses if name not in sys.modules), "os"))

def semaphore():
    locks.append(_multiprocessing.SemLock(1, 1, 1, f"/omig-forks-{os.getpid()}", True))

def worker():
    if os.fork() == 0:
        os.close(opener)
        os.read(gate, 1)
        for _ in range(2):
            assert zlib.adler32(heap) == expected
            assert all(eval(use, vars(sys.modules[name])) for name, use in uses.items() if name in sys.modules)
            assert all(lock.acquire() and not lock.release() for lock in locks)
            mmap.mmap(-1, 4096)
        os._exit(7)

def ends():
    os.close(opener)
    status = ctypes.c_int()
    return [status.value for _ in iter(lambda: ctypes.CDLL(None).wait(ctypes.byref(status)), -1)]

def call_32_bit():
    code = mmap.mmap(-1, 4096, mmap.MAP_PRIVATE, 7)
    code.write(bytes.fromhex("b814000000 cd80 c3"))
    return ctypes.CFUNCTYPE(ctypes.c_int)(ctypes.addressof(ctypes.c_char.from_buffer(code)))() == os.getpid()

for line in sys.stdin:
    print(eval(line), flush=True)
"""
WELL = 7 << 8
TIME_WAIT = "06"


def set_limit(pid: int, limit: str) -> None:
    user, group = status_number(pid, "Uid"), status_number(pid, "Gid")
    support.run("prlimit", f"--pid={pid}", limit, user=user, group=group, check=True)


def status_number(pid: int, name: str) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split(f"\n{name}:")[1].split()[0])


class Parent:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.workers = 0
        self.process = lab.start(1, "/usr/bin/python3", "-S", "-c", PARENT, stdin=subprocess.PIPE,
                                 stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.pid = int(self.ask("os.getpid()"))

    def send(self, line: str) -> None:
        self.workers += line.count("worker()")
        print(line, file=self.process.stdin, flush=True)

    def receive(self) -> str:
        assert self.process.stdout
        return self.process.stdout.readline().strip()

    def ask(self, line: str) -> str:
        self.send(line)
        return self.receive()

    def move(self, where: str, *at_stops: str | Callable[[], object]) -> bool:
        """Evaluates or calls the next of `at_stops` whenever a mover or a host stands at its fault point."""
        lines = list(at_stops)
        homeds = [int((self.lab[number].dir / "homed.pid").read_text()) for number in (1, 2, 3) if lines]

        def has_ended() -> bool:
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # Other children come and go.
                for stopped in (pid for homed in homeds for pid in children_of(homed) if is_stopped(pid)):
                    if lines:
                        step = lines.pop(0)
                        step() if callable(step) else self.ask(step)
                    os.kill(stopped, signal.SIGCONT)
            return move.poll() is not None

        with subprocess.Popen([OMCTL, "migrate", str(self.pid), where], env=self.lab[1].env,
                              stderr=subprocess.DEVNULL) as move:
            wait_for("the end of the move", has_ended)
        assert not lines, f"the move has not stopped for {lines}"
        return move.returncode == 0

    def last_words(self, line: str) -> tuple[str, int]:
        return self.process.communicate(line + "\n", support.LIMIT_S)[0], self.process.returncode


class Case(unittest.TestCase):
    def lab_with(self, node: int, fault: str) -> Lab:
        lab = self.enterContext(Lab(3))
        lab.stop_homed(node)
        with environment(OMIG_FAULT=fault):
            lab.restart_homed(node)
        return lab

    def assert_workers_end_well(self, parent: Parent, node: str) -> None:
        parent.ask("worker(), worker()")
        self.assertEqual(parent.lab[1].omctl("where", parent.pid).stdout.strip(), node)
        self.assertEqual(parent.last_words("ends()"), (json.dumps([WELL] * parent.workers) + "\n", 0))


class GivenUp(Case):
    def test_the_move_begins_anew(self) -> None:
        for point in ("tracked", "before-freeze"):
            # The fourth attempt is the last. The program stands still for all of it, so it succeeds.
            for mapping, times in (("semaphore", 1), ("library", 3), ("semaphore", 3)):
                lab = self.lab_with(1, point + ":stop")
                parent = Parent(lab)
                parent.move("node2", *[f"{mapping}(), worker()"] * times)
                log = (lab[1].dir / "host.log").read_text()
                self.assertEqual(log.count(f"the move of {parent.pid} to node2 begins anew"), times)
                self.assert_workers_end_well(parent, "node2")
                self.doCleanups()

    def test_the_move_breaks(self) -> None:
        for node, fault, start in ((1, "frozen", "node1"), (1, "image-sent:cut", "node1"),
                                   (3, "arrive-before-commit", "node1"), (3, "arrive-round", "node2"),
                                   (3, "arrive-before-commit", "node2")):
            parent = Parent(self.lab_with(node, fault))
            parent.ask("semaphore()")
            self.assertTrue(parent.move(start))
            parent.ask("library(), worker()")
            self.assertFalse(parent.move("node3"), fault)
            self.assert_workers_end_well(parent, start)
            self.doCleanups()

    def test_the_connection_ends_behind_the_last_page(self) -> None:
        """The target has all that it needs by then. The move succeeds if its answer has come before the cut."""
        parent = Parent(self.lab_with(1, "pages-sent:cut"))
        parent.ask("semaphore(), library(), worker()")
        self.assert_workers_end_well(parent, "node3" if parent.move("node3") else "node1")

    def test_a_guest_maps_and_forks_while_it_moves_on(self) -> None:
        parent = Parent(self.lab_with(3, "arrive-round:stop"))
        parent.ask("semaphore()")
        self.assertTrue(parent.move("node2"))

        def fork_and_map() -> None:
            parent.ask("worker()")
            parent.send("library(), worker(), library()")  # Mapping a file waits for the end of the move.

        self.assertTrue(parent.move("node3", fork_and_map))
        self.assertEqual(parent.receive(), "(None, None, None)")
        self.assert_workers_end_well(parent, "node3")

    def test_parent_and_child_tell_of_a_host_that_dies_during_the_fork(self) -> None:
        parent = Parent(self.lab_with(2, "child-linked"))
        self.assertTrue(parent.move("node2"))
        words, status = parent.last_words("worker()")
        self.assertEqual((words.count("was visiting has killed it or is gone"), status), (2, -signal.SIGKILL), words)


class Signals(Case):
    def test_one_that_comes_during_a_return_stays_behind_the_blocked_ones(self) -> None:
        lab = self.lab_with(2, "home-captured:stop")
        for threads in (0, 1):
            parent = Parent(lab)
            parent.ask("(signal := __import__('signal')).pthread_sigmask(signal.SIG_BLOCK, [40])")
            parent.ask(f"[__import__('_thread').start_new_thread(os.read, (gate, 1)) for _ in range({threads})]")
            self.assertTrue(parent.move("node2"))
            parent.ask("os.kill(os.getpid(), 40)")
            self.assertTrue(parent.move("home", lambda: os.kill(parent.pid, 40)))
            senders = parent.ask("[signal.sigwaitinfo([40]).si_pid for _ in range(2)]")
            self.assertEqual(senders, str([parent.pid, os.getpid()]))


class Ends(Case):
    def setUp(self) -> None:
        self.lab = self.enterContext(Lab(3))
        self.parent = Parent(self.lab)

    def arrive(self) -> int:
        """Returns the guest's pid on the visited node."""
        self.assertTrue(self.parent.move("node2"))
        return wait_for("the guest", lambda: self.lab[2].guest(self.parent.pid))["local_pid"]

    def test_a_fork_that_the_visited_kernel_refuses_happens_once_at_home(self) -> None:
        set_limit(self.arrive(), "--nproc=1")
        self.assertEqual(self.parent.ask("worker(), ends()"), f"(None, [{WELL}])")

    def test_threads_beyond_the_descriptors_of_the_host_start_at_home(self) -> None:
        set_limit(status_number(status_number(self.arrive(), "TracerPid"), "Tgid"), "--nofile=200")
        start = "len([__import__('_thread').start_new_thread(os.read, (gate, 1)) for _ in range(200)])"
        self.assertEqual(self.parent.ask(start), "200")
        self.assertEqual(self.lab[1].omctl("where", self.parent.pid).stdout.strip(), "node1")

    def test_forks_do_not_use_up_the_ports_of_their_home(self) -> None:
        self.arrive()
        self.assertEqual(self.parent.ask("len([os.waitpid(os.fork() or os._exit(0), 0) for _ in range(200)])"), "200")
        node2 = socket.inet_aton(self.lab.address(2))[::-1].hex().upper()
        sockets = Path(f"/proc/{self.parent.pid}/net/tcp").read_text()
        self.assertLess(len(re.findall(rf" {node2}:\w+ {TIME_WAIT} ", sockets)), 200)

    def test_a_32_bit_call_is_named(self) -> None:
        if self.parent.ask("call_32_bit()") != "True":
            self.skipTest("this kernel has no 32-bit calls")
        self.assertTrue(self.parent.move("node2"))
        words, status = self.parent.last_words("call_32_bit()")
        self.assertIn("serves no 32-bit system call", words)
        self.assertEqual(status, -signal.SIGSYS)
        self.assertIn(f"{self.parent.pid} was killed for a 32-bit", (self.lab[2].dir / "host.log").read_text())

    def test_a_programs_own_sigsys_is_not_blamed_on_omig(self) -> None:
        self.assertTrue(self.parent.move("node2"))
        self.assertEqual(self.parent.last_words(f"os.kill(os.getpid(), {signal.SIGSYS:d})"), ("", -signal.SIGSYS))


if __name__ == "__main__":
    support.main()
