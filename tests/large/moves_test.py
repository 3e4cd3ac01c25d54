#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""Large programs that verify their memory while they write it, moved in every way and by moves that fail half-way.

No test measures time. That a program ran while its memory travelled shows in the bytes that were left for the freeze.
"""
import collections
import contextlib
import ctypes
import json
import os
import re
import signal
import subprocess
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

import support
from support import OMCTL, ROOT, Json, Lab, wait_for

WRITER = os.environ.get("OMIG_WRITER", str(ROOT / "build/tests/large/large-writer"))
MIB = 1 << 20
SIZE_MIB = 48
SIZE = SIZE_MIB * MIB
TOUR = ("node2", "node3", "home")
AS_FAST_AS_IT_CAN = -1
LIBC = ctypes.CDLL(None)
# Each call must be executed exactly once, also those that have to wait for the freeze, and no wait may end early.
BUSY = """
import ctypes, fcntl, itertools, os, select, signal, termios, threading
heap = os.urandom(1 << 20) * 256
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.003, 0.003)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
waited, events = [], select.epoll()
wait = lambda: waited.append(ctypes.CDLL(None).epoll_wait(events.fileno(), ctypes.create_string_buffer(12), 1, -1))
threading.Thread(target=wait, daemon=True).start()
signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGALRM])
r, w = os.pipe()
print(os.getpid(), flush=True)
for i in itertools.takewhile(lambda _: not select.select([0], [], [], 0)[0], itertools.count()):
    os.write(w, b"%d" % i)
    assert os.read(r, 99) == b"%d" % i and not waited
    assert i % 50 or fcntl.ioctl(r, termios.FIONREAD, bytes(4)) == bytes(4)
print("in order")
"""
# Python's own sigtimedwait would hide EINTR.
SIGNAL_WAITERS = """
import collections, ctypes, errno, os, threading
heap, results = bytearray(os.urandom(48 << 20)), collections.Counter()
libc, timeout = ctypes.CDLL(None, use_errno=True), (ctypes.c_long * 2)(0, 50_000)
def write_and_wait(page, signals):
    while True:
        for page in range(page, page + 10):
            heap[page * 4096 % len(heap)] ^= 1
        libc.sigtimedwait(signals, None, timeout)
        results[errno.errorcode[ctypes.get_errno()]] += 1
for number in range(6):
    threading.Thread(target=write_and_wait, args=[number * 2000, (ctypes.c_long * 16)(number % 2)], daemon=True).start()
print(os.getpid(), flush=True)
input()
print(*results, flush=True)
os._exit(0)
"""
# A stop makes the kernel restart its poll in the same way as the sleep in which the pre-copy has found it.
SLEEPS_AND_POLLS = """
import ctypes, os
heap, libc = os.urandom(48 << 20), ctypes.CDLL(None)
print(os.getpid(), flush=True)
while libc.usleep(200_000) or " uw" not in open("/proc/self/smaps").read(): pass
print(libc.poll((ctypes.c_int * 2)(0, 1), 1, 60_000), flush=True)
"""
# The child's part of the heap is a mapping of its own, which reaches beyond the room that a template has for growth.
GROWING_CHILD = """
import os
inherited = [os.urandom(4000) for _ in range(2000)]
if os.fork() == 0:
    added = [bytes([n % 250 + 1]) * 4000 for n in range(2500)]
    print(os.getpid(), flush=True)
    input()
    print("wrong blocks:", sum(block != bytes([n % 250 + 1]) * 4000 for n, block in enumerate(added)), flush=True)
    os._exit(0)
os.wait()
"""
# Its old and its new memory together exceed its limit, and the new mappings are small enough to fill any room.
REPLACES_ITS_MEMORY = """
import ctypes, mmap, os, resource, sys
resource.setrlimit(getattr(resource, sys.argv[1]), (300 << 20, 300 << 20))
libc, old = ctypes.CDLL(None), mmap.mmap(-1, 240 << 20, mmap.MAP_PRIVATE)
print(os.getpid(), flush=True)
input()
old.close()
new = [(1 << 33, 32 << 20)] + [((1 << 34) + (n << 20), 256 << 10) for n in range(200)]
for address, size in new:
    libc.mmap(ctypes.c_void_p(address), size, 3, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, -1, 0)
    ctypes.memset(address, 7, size)
print("replaced", flush=True)
input()
print(all(ctypes.string_at(address, size).count(7) == size for address, size in new))
"""


def environment(**variables: str) -> contextlib.AbstractContextManager[object]:
    """Daemons that are started meanwhile have these variables, and so have their hosts."""
    return mock.patch.dict(os.environ, variables)


class Writer:
    """A running writer.c."""

    def __init__(self, lab: Lab, pages_per_ms: int = 1, content: str = "random", mib: int = SIZE_MIB,
                 prefix: tuple[str, ...] = ()) -> None:
        self.lab = lab
        self.process = lab.start(1, *prefix, WRITER, str(mib), str(pages_per_ms), content, stdin=subprocess.PIPE,
                                 stdout=subprocess.PIPE)
        self.pid = self.answer()

    def answer(self) -> int:
        assert self.process.stdout
        line = self.process.stdout.readline()
        assert line.strip().isdigit(), f"the writer says {line!r}"
        return int(line)

    def ask(self, command: str) -> int:
        print(command, file=self.process.stdin, flush=True)
        return self.answer()

    def begin_move(self, where: str, pid: int = 0) -> subprocess.Popen[str]:
        return subprocess.Popen([OMCTL, "migrate", "--json", str(pid or self.pid), where], env=self.lab[1].env,
                                text=True, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)

    def move(self, where: str) -> Json:
        figures = json.loads(self.lab[1].omctl("migrate", "--json", self.pid, where).stdout)
        self.ask("check")
        return figures

    def node(self) -> str:
        return next(each["node"] for each in self.lab[1].ask("ps")["processes"] if each["pid"] == self.pid)

    def kib_at_home(self, name: str) -> int:
        found = re.search(rf"^{name}:\s+(\d+)", Path(f"/proc/{self.pid}/smaps_rollup").read_text(), re.MULTILINE)
        assert found
        return int(found[1])

    def end(self) -> int:
        self.process.communicate(timeout=support.LIMIT_S)
        return self.process.returncode


class Case(unittest.TestCase):
    def assert_ran_meanwhile(self, figures: Json) -> None:
        self.assertLess(figures["bytes"] - figures["ahead_bytes"], SIZE / 4, figures)

    def tour(self, writer: Writer) -> list[Json]:
        moves = [writer.move(where) for where in TOUR]
        for figures in moves:
            self.assert_ran_meanwhile(figures)
        return moves


class Rounds(Case):
    lab: Lab

    @classmethod
    def setUpClass(cls) -> None:
        cls.lab = cls.enterClassContext(Lab(3))

    def test_in_all_directions(self) -> None:
        writer = Writer(self.lab)
        writer.move("node2")
        writer.pid = writer.ask("fork")  # This child has no tracker of writes yet, and home has none of its pages.
        for where in ("node3", "home", "node3", "node2"):
            figures = writer.move(where)
            self.assertGreaterEqual(figures["ahead_bytes"], SIZE, figures)
            self.assert_ran_meanwhile(figures)
        self.assertEqual(writer.end(), 0)

    def test_only_changed_pages_return_home(self) -> None:
        writer = Writer(self.lab, pages_per_ms=0)
        writer.move("node2")
        wait_for("home to give its pages back", lambda: writer.kib_at_home("LazyFree") > SIZE / 1024 * 0.9)
        writer.ask("change 100")
        writer.move("node3")
        writer.ask("free 37")
        self.assertLess(writer.move("home")["bytes"], SIZE * 0.03)
        self.assertEqual(writer.kib_at_home("LazyFree"), 0)  # The kernel must not take them any more.
        self.assertEqual(len(os.listdir(f"/proc/{writer.pid}/task")), 2)
        self.assertEqual(writer.end(), 0)

    def test_pages_that_home_has_lost_return_as_well(self) -> None:
        writer = Writer(self.lab, pages_per_ms=0)
        writer.move("node2")
        wait_for("home to give its pages back", lambda: writer.kib_at_home("LazyFree") > SIZE / 1024 * 0.9)
        page_out(writer.pid)
        if writer.kib_at_home("Anonymous") > SIZE / 1024 * 0.75:
            self.skipTest("needs the right to page out another process' memory")
        self.assertGreater(writer.move("home")["bytes"], SIZE / 4)
        self.assertEqual(writer.end(), 0)

    def test_common_pages_of_children_travel_once_and_are_shared_there(self) -> None:
        parent = Writer(self.lab, pages_per_ms=0)
        children = [parent.ask("clone 100") for _ in range(4)]
        parent.ask("free 5")  # The next child lacks pages that its siblings have.
        children.append(parent.ask("clone 100"))
        moves = [parent.begin_move("node3", child) for child in children[:-1]]
        sent = [json.loads(move.communicate()[0])["bytes"] for move in moves]
        sent.append(json.loads(parent.begin_move("node3", children[-1]).communicate()[0])["bytes"])
        self.assertLess(sum(sent), 1.3 * SIZE, sent)
        homed = int((self.lab[3].dir / "homed.pid").read_text())
        below_hosts = [pid for host in children_of(homed) for pid in descendants_of(host)]
        self.assertAlmostEqual(sum(map(share_of_anonymous_bytes, below_hosts)) / SIZE, 1.2, delta=0.3)
        guest = next(pid for pid in below_hosts if status_of(pid)["NSpid"].endswith(f"\t{children[0]}"))
        if os.geteuid() == 0:  # A guest is not dumpable.
            self.assert_confined(guest)
        for where in ("node2", "home"):
            self.lab[1].omctl("migrate", children[0], where)
        self.assertEqual(parent.end(), 0)

    def test_a_child_keeps_the_heap_that_it_has_added_to_its_parents(self) -> None:
        program = self.lab.start(1, "python3", "-c", GROWING_CHILD, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert program.stdout
        self.lab[1].omctl("migrate", int(program.stdout.readline()), "node2")
        self.assertEqual(program.communicate("\n")[0], "wrong blocks: 0\n")

    def assert_confined(self, guest: int) -> None:
        status = status_of(guest)
        self.assertEqual([status[name] for name in ("CapPrm", "CapBnd", "NoNewPrivs", "Seccomp")],
                         ["0" * 16, "0" * 16, "1", "2"])
        self.assertEqual(os.listdir(f"/proc/{guest}/fd"), [])
        self.assertEqual(Path(f"/proc/{guest}/oom_score_adj").read_text(), "500\n")
        self.assertTrue(status_of(int(status["PPid"]))["NSpid"].endswith("\t1"))
        for own, of_init in (("time", "time_for_children"), ("pid", "pid"), ("mnt", "mnt"), ("net", "net")):
            self.assertEqual(os.readlink(f"/proc/{guest}/ns/{own}"),
                             os.readlink(f"/proc/{status['PPid']}/ns/{of_init}"))

    def test_calls_and_signals_while_its_mappings_are_read(self) -> None:
        with self.lab.start(1, "/usr/bin/python3", "-c", BUSY, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as busy:
            assert busy.stdout
            pid = int(busy.stdout.readline())
            for where in ("node2", "home") * 5:
                self.lab[1].omctl("migrate", pid, where)
            self.assertEqual(busy.communicate(timeout=support.LIMIT_S)[0], "in order\n")

    def test_memory_that_was_mapped_away(self) -> None:
        writer = Writer(self.lab)
        writer.move("node2")
        writer.ask("grow 64")
        figures = writer.move("home")
        self.assert_ran_meanwhile(figures)
        self.assertLess(figures["bytes"], 64 * MIB + SIZE / 2)  # Home has kept the rest, although its mapping grew.
        self.assertAlmostEqual(writer.ask("peak"), SIZE_MIB + 64, delta=12)
        self.assertEqual(writer.end(), 0)

    def test_pages_that_its_host_writes_meanwhile(self) -> None:
        writer = Writer(self.lab, pages_per_ms=AS_FAST_AS_IT_CAN)
        writer.move("node2")
        writer.ask(f"read {self.lab.dir}/pages")
        for where in ("node3", "node2", "home") * 2:
            writer.move(where)
        self.assertEqual(writer.end(), 0)


class Comparing(Case):
    def test_without_the_kernels_help(self) -> None:
        with environment(OMIG_NO_WRITE_TRACKING="1"), Lab(3) as lab:
            writer = Writer(lab)
            self.tour(writer)
            writer.ask("free 3")
            self.tour(writer)
            self.assertEqual(writer.end(), 0)


@unittest.skipIf(os.geteuid() != 0, "needs root to slow the lab's links")
class SlowLink(Case):
    def test_a_program_that_writes_faster_than_the_link_is_slowed(self) -> None:
        with Lab(3, "--rate", "400") as lab:
            writer = Writer(lab, pages_per_ms=AS_FAST_AS_IT_CAN)
            # Left alone, it rewrites all its pages. Between two pauses it may get a whole tick, and write 4 MiB.
            for figures in map(writer.move, TOUR):
                self.assertLess(figures["bytes"] - figures["ahead_bytes"], SIZE / 2, figures)
            self.assertEqual(writer.end(), 0)

    def test_a_guest_that_writes_in_bursts_is_slowed(self) -> None:
        with Lab(3, "--rate", "400") as lab:
            writer = Writer(lab, pages_per_ms=60)  # It sleeps most of the time, so most pauses begin while it does.
            writer.move("node2")
            self.assert_ran_meanwhile(writer.move("node3"))
            self.assertEqual(writer.end(), 0)

    def test_pauses_end_no_wait_for_a_signal(self) -> None:
        with Lab(3, "--rate", "400") as lab:
            program = lab.start(1, "python3", "-c", SIGNAL_WAITERS, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            assert program.stdout
            pid = int(program.stdout.readline())
            for where in TOUR:
                lab[1].omctl("migrate", pid, where)
            self.assertEqual(program.communicate("\n", timeout=support.LIMIT_S)[0], "EAGAIN\n")

    def test_a_later_wait_is_not_taken_for_the_first(self) -> None:
        with Lab(2, "--rate", "200") as lab:
            program = lab.start(1, "python3", "-c", SLEEPS_AND_POLLS, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            assert program.stdout
            pid = int(program.stdout.readline())

            def is_in(call: str) -> bool:
                return Path(f"/proc/{pid}/syscall").read_text().split()[0] == call
            wait_for("its sleep", lambda: is_in("230"))
            with subprocess.Popen([OMCTL, "migrate", str(pid), "node2"], env=lab[1].env) as move:
                wait_for("its poll", lambda: is_in("7") or move.poll() is not None)
                if move.poll() is not None:
                    program.kill()
                    self.assertEqual(move.returncode, 0)
                    self.skipTest("this kernel tracks no writes")
                os.kill(pid, signal.SIGSTOP)
                wait_for("its stop", lambda: ") T " in Path(f"/proc/{pid}/stat").read_text())
                os.kill(pid, signal.SIGCONT)
            self.assertEqual((move.returncode, program.communicate("\n", timeout=support.LIMIT_S)[0]), (0, "1\n"))

    def test_pages_are_compressed(self) -> None:
        with Lab(2, "--rate", "80") as lab:  # This is the limit however busy the machine is.
            writer = Writer(lab, pages_per_ms=0, content="text")
            moves = [writer.move("node2")]
            writer.ask("change 1")
            moves.append(writer.move("home"))
            for figures in moves:
                self.assertLess(figures["link_bytes"], figures["bytes"] / 2, figures)
            self.assertEqual(writer.end(), 0)

    def test_a_limit_of_memory_leaves_home_room_to_decompress(self) -> None:
        with Lab(2, "--rate", "400") as lab:
            for limit in ("RLIMIT_AS", "RLIMIT_DATA"):
                program = lab.start(1, "python3", "-c", REPLACES_ITS_MEMORY, limit, stdin=subprocess.PIPE,
                                    stdout=subprocess.PIPE)
                assert program.stdout
                pid = int(program.stdout.readline())
                lab[1].omctl("migrate", pid, "node2")
                print(file=program.stdin, flush=True)
                self.assertEqual(program.stdout.readline(), "replaced\n")
                lab[1].omctl("migrate", pid, "home")
                self.assertEqual(program.communicate("\n", timeout=support.LIMIT_S)[0], "True\n")


@unittest.skipUnless("OMIG_TEST_PREVIOUS" in os.environ, "OMIG_TEST_PREVIOUS names no build of the previous release")
class PreviousRelease(Case):
    def test_its_node_is_visited_and_its_program_moves(self) -> None:
        previous = Path(os.environ["OMIG_TEST_PREVIOUS"])
        with Lab(3) as lab:
            script = Path(lab.dir) / "homed"
            script.write_text(f'#!/bin/sh\nunset OMIG_LIBEXEC\nexec {previous}/homed/homed "$@"\n')
            script.chmod(0o755)
            lab.stop_homed(2)
            with environment(OMIG_LIBEXEC=lab.dir):
                lab.restart_homed(2)
            for prefix in ((), ("env", f"LD_PRELOAD={previous}/preload/libomig.so")):
                writer = Writer(lab, prefix=prefix)
                self.assert_ran_meanwhile(writer.move("node2"))
                writer.move("node3")
                self.assert_ran_meanwhile(writer.move("node2"))
                for where in ("home", "node3", "home"):
                    writer.move(where)
                self.assertEqual(writer.end(), 0)


class Failures(Case):
    @contextlib.contextmanager
    def lab_with(self, node: int, fault: str) -> Iterator[Lab]:
        with Lab(3) as lab:
            lab.stop_homed(node)
            with environment(OMIG_FAULT=fault):
                lab.restart_homed(node)
            yield lab

    def assert_stays(self, writer: Writer, where: str) -> None:
        before = writer.node()
        self.assertNotEqual(writer.lab[1].omctl("migrate", writer.pid, where, check=False).returncode, 0)
        writer.ask("check")
        self.assertEqual(writer.node(), before)

    def test_the_target_dies_or_is_cut_off_between_rounds(self) -> None:
        for fault in ("arrive-round", "arrive-round:cut"):
            with self.lab_with(3, fault) as lab:
                writer = Writer(lab)
                self.assert_stays(writer, "node3")
                writer.move("node2")
                self.assert_stays(writer, "node3")
                writer.ask("change 7")
                self.assert_ran_meanwhile(writer.move("home"))
                self.assertEqual(writer.end(), 0)

    def test_the_mover_dies_between_rounds(self) -> None:
        self.lose_mover_at("round-sent", SIZE_MIB)

    def test_the_mover_dies_while_it_watches_calls(self) -> None:
        self.lose_mover_at("watched", 128)

    def lose_mover_at(self, fault: str, mib: int) -> None:
        with self.lab_with(1, fault) as lab:
            writer = Writer(lab, mib=mib)
            self.assert_stays(writer, "node2")
            lab.stop_homed(1)
            lab.restart_homed(1)
            wait_for("homed to find it again", lambda: lab[1].ask("ps")["processes"])
            self.assert_ran_meanwhile(writer.move("node2"))
            self.assertEqual(writer.end(), 0)

    @contextlib.contextmanager
    def stopped_on_the_way_home(self) -> Iterator[Writer]:
        """The host has sent its first round and stands still. It goes on, also after later rounds, when this ends."""
        with self.lab_with(2, "round-sent:stop") as lab:
            writer = Writer(lab)
            writer.move("node2")
            host = next(int(path.stem) for path in (lab[2].dir / "hosts").glob("*.json") if path.stem.isdigit())
            with writer.begin_move("home") as move:
                wait_for("the first round", lambda: is_stopped(host))
                yield writer
                continue_until_end(host, move)
            self.after_move(writer, move.returncode)

    def after_move(self, writer: Writer, status: int) -> None:
        if writer.process.poll() is None:
            self.assertEqual(status, 0)
            writer.ask("check")
            self.assertEqual(writer.node(), "node1")
            self.assertEqual(writer.end(), 0)
        wait_for("the guest's end", lambda: not writer.lab[2].ask("ps")["guests"])

    def test_connections_are_reset_on_the_way_home(self) -> None:
        with self.stopped_on_the_way_home() as writer:
            self.assertGreaterEqual(reset_connections(writer.pid), 4)

    def test_it_is_killed_on_the_way_home(self) -> None:
        with self.stopped_on_the_way_home() as writer:
            writer.process.kill()
            self.assertEqual(writer.end(), -signal.SIGKILL)

    def move_out_with(self, writer: Writer, meanwhile: Callable[[], object]) -> None:
        """Calls `meanwhile` when the mover has stopped at its fault point."""
        homed = int((writer.lab[1].dir / "homed.pid").read_text())
        with writer.begin_move("node2") as move:
            mover = wait_for("the fault point", lambda: next(filter(is_stopped, children_of(homed)), None))
            meanwhile()
            continue_until_end(mover, move)
        self.assertEqual(move.returncode, 0)

    def test_a_mapping_that_relatives_share_grows_during_the_move(self) -> None:
        with self.lab_with(1, "before-freeze:stop") as lab:
            writer = Writer(lab, pages_per_ms=0)
            writer.ask("clone 100")
            self.move_out_with(writer, lambda: writer.ask("extend 1"))
            writer.ask("extend 1")  # mremap takes only what is one mapping.
            writer.ask("check")
            self.assertEqual(writer.node(), "node2")
            self.assertEqual(writer.end(), 0)

    def test_advice_that_is_given_while_its_mappings_are_read(self) -> None:
        with self.lab_with(1, "watched:stop") as lab:
            writer = Writer(lab, pages_per_ms=0, mib=512)
            self.move_out_with(writer, lambda: print("wipe", file=writer.process.stdin, flush=True))
            writer.answer()
            self.assertEqual(writer.ask("wiped"), 1)
            self.assertEqual(writer.node(), "node2")
            self.assertEqual(writer.end(), 0)


def continue_until_end(stopping: int, move: subprocess.Popen[str]) -> None:
    def has_ended() -> bool:
        os.kill(stopping, signal.SIGCONT)
        return move.poll() is not None
    wait_for("the end of the move", has_ended)


def children_of(pid: int) -> list[int]:
    return [int(child) for path in Path(f"/proc/{pid}/task").glob("*/children") for child in path.read_text().split()]


def descendants_of(pid: int) -> list[int]:
    return [each for child in children_of(pid) for each in (child, *descendants_of(child))]


def status_of(pid: int, name: str = "status") -> dict[str, str]:
    """It has only empty fields if the process has ended."""
    fields: dict[str, str] = collections.defaultdict(str)
    with contextlib.suppress(OSError):
        fields.update(re.findall(r"^(\w+):\s+(.*)$", Path(f"/proc/{pid}/{name}").read_text(), re.MULTILINE))
    return fields


def share_of_anonymous_bytes(pid: int) -> int:
    return 1024 * int(status_of(pid, "smaps_rollup")["Pss_Anon"].removesuffix("kB") or 0)


def is_stopped(pid: int) -> bool:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"


def page_out(pid: int) -> None:
    """Has the kernel reclaim the first half of the largest mapping, as it would when memory is short."""
    lines = Path(f"/proc/{pid}/maps").read_text().splitlines()
    ranges = [[int(each, 16) for each in line.split()[0].split("-")] for line in lines if " rw-p " in line]
    start, end = max(ranges, key=lambda each: each[1] - each[0])
    process_madvise, madv_pageout = 440, 21
    descriptor = os.pidfd_open(pid)
    LIBC.syscall(process_madvise, descriptor, (ctypes.c_uint64 * 2)(start, (end - start) // 2 & -4096), 1,
                 madv_pageout, 0)
    os.close(descriptor)


def reset_connections(pid: int) -> int:
    """Does to the links of a deputy what a network may do, and returns their number."""
    pidfd_getfd = 438
    descriptor, count = os.pidfd_open(pid), 0
    for path in Path(f"/proc/{pid}/fd").iterdir():
        if os.readlink(path).startswith("socket:"):
            copy = LIBC.syscall(pidfd_getfd, descriptor, int(path.name), 0)
            count += LIBC.connect(copy, bytes(16), 16) == 0  # With AF_UNSPEC, TCP sends a reset.
            os.close(copy)
    os.close(descriptor)
    return count


if __name__ == "__main__":
    support.main()
