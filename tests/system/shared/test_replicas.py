# SPDX-License-Identifier: Apache-2.0
"""Guests that read shared memory which has a name. These tests run on node 1 of a lab, and play the stranger."""
import ctypes
import multiprocessing
import os
import random
import signal
import threading
import unittest
import zlib
from contextlib import suppress
from pathlib import Path

from tests.system.ordinary.test_ordinary import INTERPRETER, OMCTL, PLAIN, run
from tests.system.shared.test_lending import why
from tests.system.shared.test_shared import SEED, SharedCase, listed, where

SIZE = (3 << 20) + 5000
FEW_CALLS = 2000  # Without replicas, reading the memory once would take hundreds of thousands.


class ReplicaCase(SharedCase):
    def start_reader(self, *lines: str) -> None:
        self.data.write_bytes(random.Random(SEED).randbytes(SIZE))
        self.start_mapper("from zlib import crc32", *lines)
        self.assert_reads()

    def assert_reads(self, memory: str = "memory", expected: bytes | None = None, node: str = "node2") -> None:
        seen = self.value(f"crc32({memory})")
        self.assertEqual(seen, str(zlib.crc32(expected or self.data.read_bytes())), f"seed {SEED}")
        self.assertEqual(where(self.process.pid), node, self.reason())

    def await_first_byte(self, byte: int) -> None:
        self.until(lambda: self.data.read_bytes()[0] == byte)


class Strangers(ReplicaCase):
    def test_it_sees_stores_and_writes(self) -> None:
        self.start_reader()
        self.map_here()[SIZE - 1] ^= 1
        self.assert_reads()
        with open(self.data, "r+b") as file:
            file.write(b"written")
        self.assert_reads()

    def test_a_stranger_sees_its_stores(self) -> None:
        self.start_reader("other = mmap.mmap(file.fileno(), 0)")
        self.tell("crc32(memory); memory[0] = 1; crc32(memory); other[1] = 2; seen = memory[:2].hex()")
        self.assertEqual((self.value("seen"), self.data.read_bytes()[:2].hex()), ("0102", "0102"))
        self.assert_reads("other")

    def test_a_read_only_file_gets_a_writer_and_loses_its_name(self) -> None:
        self.start_reader()
        quiet = self.directory / "quiet"
        self.data.rename(quiet)
        self.data.write_bytes(random.Random(SEED + 1).randbytes(SIZE))
        with open(self.data, "ab"):  # Without a writer the mapping would be a copy.
            self.tell("other = mmap.mmap(os.open('data', os.O_RDONLY), 0, prot=mmap.PROT_READ)")
        self.assert_reads("other")
        with self.map_here() as memory:
            memory[70000] ^= 1
        self.assert_reads("other")
        memory = self.map_here()
        quiet.rename(self.data)
        memory[0] ^= 1
        self.assert_reads("other", memory[:])

    def test_two_views_of_a_file_both_get_them(self) -> None:
        self.start_reader("other = mmap.mmap(file.fileno(), 0)")
        for node in "node1", "node2", "node3":
            self.move(node)
            self.assertEqual(self.value(f"all(memory[at] == other[at] for at in range(0, {SIZE}, 64))"), "True")
            self.tell("crc32(memory); crc32(other); memory[5] ^= 1")
            self.assert_reads("other", node=node)

    def test_a_system_v_segment(self) -> None:
        libc = ctypes.CDLL(None)
        libc.shmat.restype = ctypes.c_void_p
        segment = libc.shmget(0, SIZE, 0o600)
        self.addCleanup(libc.shmctl, segment, 0, None)
        self.start_reader("libc.shmat.restype = ctypes.c_void_p",
                          f"segment = (ctypes.c_char * {SIZE}).from_address(libc.shmat({segment}, None, 0))")
        self.assert_reads("segment", bytes(SIZE))
        ctypes.memmove(libc.shmat(segment, None, 0), self.data.read_bytes(), SIZE)
        self.assert_reads("segment")


class Segments(ReplicaCase):
    def setUp(self) -> None:
        super().setUp()
        self.libc = ctypes.CDLL(None)
        self.libc.shmat.restype = ctypes.c_void_p
        self.segment = self.libc.shmget(0, SIZE, 0o600)
        self.addCleanup(self.libc.shmctl, self.segment, 0, None)
        self.address = self.libc.shmat(self.segment, None, 0)
        self.addCleanup(self.libc.shmdt, ctypes.c_void_p(self.address))
        self.lines = ("libc.shmat.restype = ctypes.c_long; status = (ctypes.c_long * 14)()",
                      f"attach = lambda flags=0: (ctypes.c_char * {SIZE}).from_address("
                      f"libc.shmat({self.segment}, None, flags))",
                      f"users = lambda: libc.shmctl({self.segment}, 2, status) or status[11]")

    def test_it_is_attached_and_detached_on_any_node(self) -> None:
        self.start_reader(*self.lines, "segment = attach()")
        here = "node2"
        for number, node in enumerate(("node3", "node2", "node1", "node3", "node1")):
            self.assertEqual(self.value("users(), libc.shmdt(segment), users()"), "2 0 1")
            self.tell(f"segment = attach(); segment[1] = {number}")
            self.assert_on(here)
            self.move(here := node)
            self.assertEqual(ctypes.string_at(self.address + 1, 1), bytes([number]))
            ctypes.memset(self.address + 2, number, SIZE - 2)
            self.assert_reads("segment", ctypes.string_at(self.address, SIZE), node)
            self.assertEqual(self.proc("maps").count("/SYSV"), 1)

    def test_two_attachments_both_get_them(self) -> None:
        self.start_reader(*self.lines, "segment = attach(); other = attach()")
        for node in "node1", "node2", "node3":
            self.move(node)
            self.assertEqual(self.value(f"all(segment[at] == other[at] for at in range(0, {SIZE}, 64))"), "True")
            self.tell("crc32(segment); crc32(other); segment[5] = segment[5][0] + 1")
            self.assert_reads("other", ctypes.string_at(self.address, SIZE), node)

    def test_a_program_that_has_come_home_to_attach_it_stays_the_next_time(self) -> None:
        self.start("/usr/bin/python3", "-c", INTERPRETER)
        self.tell("import ctypes; libc = ctypes.CDLL(None); " + "; ".join(self.lines))
        for node in "node1", "node2":
            self.move("node2")
            self.assertEqual(self.value("libc.shmdt(attach()), users()"), "0 1")
            self.assert_on(node)

    def test_a_detached_one_raises_sigsegv(self) -> None:
        self.start_reader(*self.lines)
        self.tell("segment = attach(); crc32(segment); libc.shmdt(segment)")
        self.assert_on("node2")
        self.send("segment[0]")
        self.assertEqual(self.process.wait(), -signal.SIGSEGV)

    def test_a_read_only_one_cannot_be_written(self) -> None:
        self.start_reader(*self.lines)
        self.tell("segment = attach(0o10000)")
        self.assert_reads("segment", bytes(SIZE))
        self.send("segment[0] = 1")
        self.assertEqual(self.process.wait(), -signal.SIGSEGV)

    def test_errors_are_as_at_home(self) -> None:
        self.start_reader(*self.lines, "segment = attach()")
        for call in ("libc.shmat(-1, None, 0)", "libc.shmdt(ctypes.byref(segment, 4096))", "libc.shmget(0, 0, 0o600)",
                     f"libc.shmctl({self.segment}, 2, None)", f"libc.shmctl({self.segment}, 1, None)"):
            away = self.value(f"{call}, ctypes.get_errno()")
            self.assert_on("node1" if call.startswith(("libc.shmat", "libc.shmdt")) else "node2")
            self.move("node1")
            self.assertEqual(away, self.value(f"{call}, ctypes.get_errno()"), call)
            self.assertTrue(away.startswith("-1 "), call)
            self.move("node2")


class Changes(ReplicaCase):
    def test_a_mapping_may_be_longer_than_its_file(self) -> None:
        self.start_reader()
        self.tell(f"libc.mmap.restype = ctypes.c_long; start = libc.mmap(None, {2 * SIZE}, 1, 1, file.fileno(), None)")
        for added in 5, 9000, 100_000:
            with open(self.data, "ab") as file:
                file.write(b"x" * added)
            before = listed(self.process.pid)["calls"]
            self.assert_reads(f"(ctypes.c_char * {self.data.stat().st_size}).from_address(start)")
            self.assertLess(listed(self.process.pid)["calls"] - before, FEW_CALLS // 4)
        self.send(f"crc32((ctypes.c_char * {self.data.stat().st_size + 4096}).from_address(start))")
        self.assertEqual(self.process.wait(), -signal.SIGBUS)

    def test_one_page_may_have_another_protection(self) -> None:
        self.start_reader()
        self.tell("libc.mprotect(ctypes.byref(ctypes.c_char.from_buffer(memory), 8192), 4096, 1)")
        before = listed(self.process.pid)["calls"]
        self.assert_reads()
        self.assertLess(listed(self.process.pid)["calls"] - before, FEW_CALLS)

    def test_it_sees_its_own_posted_writes(self) -> None:
        self.start_reader()
        self.assertEqual(self.value("[(crc32(memory), file.write(bytes([i])), memory[i])[2] for i in range(5)]"),
                         "[0, 1, 2, 3, 4]")
        self.assert_reads()

    def test_a_signal_tells_it(self) -> None:
        self.start_reader("signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])")
        memory = self.map_here()
        for number in range(1, 5):
            self.send(f"memory[0] = {number}; crc32(memory); signal.sigwait([signal.SIGUSR1]); print(memory[1])")
            self.await_first_byte(number)
            self.assert_on("node2")
            memory[1] = number
            self.process.send_signal(signal.SIGUSR1)
            self.assertEqual(self.answer(), str(number))

    def test_it_sees_a_store_that_nobody_tells_it_of(self) -> None:
        self.start_reader("memory[:2] = bytes(2)")
        before = listed(self.process.pid)["calls"]
        self.send("print(all(crc32(memory) >= 0 for _ in iter(lambda: memory[1], 1)))")
        self.until(lambda: listed(self.process.pid)["calls"] > before + 10)
        self.map_here()[1] = 1
        self.assertEqual(self.answer(), "True")

    def test_a_truncated_file_raises_sigbus(self) -> None:
        self.start_reader()
        os.truncate(self.data, 1 << 19)
        self.assert_reads(f"memoryview(memory)[:{1 << 19}]")
        self.send("crc32(memory)")
        self.assertEqual(self.process.wait(), -signal.SIGBUS)

    def test_a_child_shares_the_memory_and_not_the_replicas(self) -> None:
        self.start_reader()
        self.tell("other = mmap.mmap(file.fileno(), 0)")
        self.tell("if crc32(memory) + crc32(other) and not os.fork(): memory[0] = 1; other[1] = 2; os._exit(0)")
        self.assertEqual(self.value("os.wait()[1], other[0], memory[1]"), "0 1 2")
        self.assertEqual(self.data.read_bytes()[:2].hex(), "0102")

    def test_they_are_missing_only_while_a_descendant_is_there(self) -> None:
        self.start_reader()
        self.tell("import subprocess; subprocess.run('true'); os.system('true'); os.mkfifo('go')")
        self.assert_reads()
        self.tell("if not os.fork(): os.fork() or open('go').read(); os._exit(0)")
        with open(self.directory / "go", "w"):  # The grandchild would see its ancestor's replicas, however old.
            before = listed(self.process.pid)["calls"]
            self.tell("os.wait(); sum(memory[at] for at in range(150))")
            self.assertGreaterEqual(listed(self.process.pid)["calls"] - before, 150)


class GuardedDigests(ReplicaCase):
    """Home hashes the memory in place, with handlers of its own for SIGBUS and SIGSEGV."""

    def caught_signals(self) -> str:
        return self.proc("status").partition("SigCgt:")[2].split()[0]

    def test_a_fault_behind_what_it_reads_leaves_no_trace(self) -> None:
        self.start_mapper("from zlib import crc32")
        before = self.caught_signals()
        os.truncate(self.data, 1 << 19)
        self.assert_reads(f"memoryview(memory)[:{1 << 19}]")
        self.assertEqual(self.caught_signals(), before)
        self.move("home")
        self.finish()

    def test_a_signal_that_waits_at_home_keeps_its_sender(self) -> None:
        self.start_reader("import struct; signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGSEGV])")
        self.tell("fd = libc.signalfd(-1, (1 << signal.SIGSEGV - 1).to_bytes(128, 'little'), os.O_NONBLOCK)")
        self.process.send_signal(signal.SIGSEGV)
        self.assert_reads()
        self.assertEqual(self.value("struct.unpack('4i112x', os.read(fd, 256))"),
                         str((signal.SIGSEGV.value, 0, 0, os.getpid())))

    def test_other_threads_fail_to_execute_and_map_meanwhile(self) -> None:
        self.start_reader("open('bad', 'w').close(); os.chmod('bad', 0o700); words = (ctypes.c_char_p * 2)(b'bad')",
                          "def disturb(): libc.execv(b'./bad', words); mmap.mmap(file.fileno(), 0).close()")
        self.tell("thread = threading.Thread(target=lambda: [disturb() for _ in range(10)]); thread.start(); "
                  "seen = {crc32(memory) for _ in iter(thread.is_alive, False)} | {crc32(memory)}")
        self.assertEqual(self.value("*seen"), str(zlib.crc32(self.data.read_bytes())), f"seed {SEED}")
        self.finish()


class RetainedPages(ReplicaCase):
    """A task ends with a store, as that of a pool's worker does with a lock."""

    def setUp(self) -> None:
        super().setUp()
        self.start_reader("other = mmap.mmap(file.fileno(), 0)",
                          "def task(view): seen = crc32(view); view[0] = 7; return seen")

    def assert_task_reads(self, view: str = "memory") -> None:
        expected = zlib.crc32(self.data.read_bytes())
        self.assertEqual(self.value(f"task({view})"), str(expected), f"seed {SEED}")
        self.assert_on("node2")

    def test_they_show_no_old_bytes_through_either_view(self) -> None:
        memory = self.map_here()
        for number, view in enumerate(("memory", "memory", "memory", "other", "other", "memory")):
            self.assert_task_reads(view)
            memory[at := 500_000 * number + 1] ^= 1
            self.assertEqual(self.value(f"memory[{at}], other[{at}]"), f"{memory[at]} {memory[at]}")

    def test_later_tasks_take_no_loads_at_home(self) -> None:
        def waits_after(tasks: int) -> int:
            for _ in range(tasks):
                self.assert_task_reads()
            return sum(wait["count"] for wait in why(self.process.pid)["waits"] if wait["call"] == "shared memory")

        before = waits_after(12)
        # A task waits for its digests and its store. Proving its pass would add up to three loads.
        self.assertLess(waits_after(16) - before, 16 * 3)
        self.map_here()[900_000] ^= 1
        self.assert_task_reads()

    def test_stores_to_them_reach_home(self) -> None:
        self.assert_task_reads()
        self.tell("crc32(memory); memory[900_000] = 1; memory[900_001] = 2")
        self.assertEqual(self.data.read_bytes()[900_000:900_002].hex(), "0102")

    def test_a_child_does_not_get_them(self) -> None:
        self.assert_task_reads()
        self.map_here()[900_000] ^= 1
        self.assertEqual(self.value("os.waitpid(os.fork() or os._exit(memory[900_000]), 0)[1] >> 8"),
                         str(self.data.read_bytes()[900_000]))

    @unittest.skipUnless(os.geteuid() == 0, "only root can look at a guest's mapped files")
    def test_they_outlast_the_calls_between_two_tasks(self) -> None:
        self.assert_task_reads()
        view = "{:x}-{:x}".format(start := int(self.value("ctypes.addressof(ctypes.c_char.from_buffer(memory))")),
                                  start + SIZE + -SIZE % 4096)
        kept = []
        for process in set(Path("/proc").glob("[0-9]*")) - {Path(f"/proc/{self.process.pid}")}:
            with suppress(OSError):
                kept.append((process / "map_files" / view).stat().st_blocks)
        self.assertTrue(any(kept), kept)


class NewMappings(ReplicaCase):
    def test_they_move_with_their_process(self) -> None:
        self.start_reader()
        here = "node2"
        for number, node in enumerate(("node3", "node2", "node1", "node3", "node1")):
            self.tell(f"other = None; other = mmap.mmap(file.fileno(), 0, offset={4096 * number})")
            self.assert_on(here)
            self.move(here := node)
            self.tell(f"other[0] = {number}")
            self.assertEqual(self.data.read_bytes()[4096 * number], number)
            self.assert_reads("other", self.data.read_bytes()[4096 * number:], node)
            self.assertEqual(self.proc("maps").count("/data\n"), 2)

    def test_a_spawned_worker_opens_its_parents_semaphore(self) -> None:
        semaphore = multiprocessing.get_context("spawn").Semaphore(0)
        self.start("/usr/bin/python3", "-c", INTERPRETER)
        self.tell("import ctypes; libc = ctypes.CDLL(None); libc.sem_open.restype = ctypes.POINTER(ctypes.c_int)")
        self.move("node3")
        self.move("node2")
        self.tell(f"semaphore = libc.sem_open({semaphore._semlock.name.encode()}, 0)")
        self.assert_on("node2")
        for node in ("node2", "node3", "node1"):
            self.move(node)
            semaphore.release()
            self.tell("libc.sem_wait(semaphore); libc.sem_post(semaphore); libc.sem_post(semaphore)")
            self.assertEqual([semaphore.acquire(False) for _ in range(3)], [True, True, False])
            self.assert_on(node)

    def test_errors_are_as_at_home(self) -> None:
        self.start_reader()
        for flags, offset in ((os.O_RDONLY, 0), (os.O_WRONLY, 0), (os.O_RDWR, 1)):
            call = f"libc.syscall(9, None, 4096, 3, 1, os.open('data', {flags}), ctypes.c_long({offset}))"
            away = self.value(f"{call}, ctypes.get_errno()")
            self.assert_on("node1")
            self.assertEqual(away, self.value(f"{call}, ctypes.get_errno()"))
            self.move("node2")

    def test_a_read_only_one_cannot_be_written(self) -> None:
        self.start_reader("libc.mmap.restype = ctypes.c_void_p")
        self.tell(f"start = libc.mmap(None, {SIZE}, 1, 1, file.fileno(), None)")
        self.send(f"crc32((ctypes.c_char * {SIZE}).from_address(start)); ctypes.memset(start, 0, 1)")
        self.assertEqual(self.process.wait(), -signal.SIGSEGV)


JOBLIB = """
import joblib, multiprocessing, numpy
array = numpy.arange(1 << 19, dtype=float)
parallel = joblib.Parallel(2, batch_size=1).__enter__()
work = lambda: parallel(joblib.delayed(numpy.percentile)(array, each) for each in range(4))
end = lambda: parallel.__exit__(None, None, None)
while len(set(parallel(joblib.delayed(lambda _: os.getpid())(array) for _ in range(20)))) < 2: pass
"""
SHARED_MEMORY = """
import multiprocessing.shared_memory, numpy
block = multiprocessing.shared_memory.SharedMemory(create=True, size=8 << 19)
numpy.frombuffer(block.buf)[:] = numpy.arange(1 << 19)
def task(number):
    own = multiprocessing.shared_memory.SharedMemory(block.name)
    return numpy.frombuffer(own.buf)[number:].sum()
pool = multiprocessing.get_context("fork").Pool(2)
def work():
    numpy.frombuffer(block.buf)[::50000] += 1
    return pool.map(task, range(4), 1)
end = lambda: (pool.close(), pool.join(), block.unlink())
"""


class Pools(SharedCase):
    def results(self, source: str, nodes: tuple[str, ...]) -> list[str]:
        self.start("/usr/bin/python3", "-c", INTERPRETER, env=None if nodes else PLAIN)
        self.tell(f"import os; exec({source!r})")
        pids = self.value("*[child.pid for child in multiprocessing.active_children()]").split()
        workers = dict(zip(map(int, pids), nodes))
        for pid, node in workers.items():
            self.assertEqual(run(OMCTL, "migrate", pid, node), (0, ""))
        results = [self.value("work()")]
        for pid, node in workers.items():
            self.assertEqual(where(pid), node, why(pid))
            self.assertLess(listed(pid)["calls"], FEW_CALLS)
        results.append(self.value("work()"))
        self.tell("end()")
        self.finish()
        return results

    def compare(self, source: str) -> None:
        if run("/usr/bin/python3", "-c", source.splitlines()[1])[0] != 0:
            self.skipTest("NumPy or joblib is not installed")
        self.assertEqual(self.results(source, ("node2", "node3")), self.results(source, ()))

    def test_joblib(self) -> None:
        self.compare(JOBLIB)

    def test_shared_memory(self) -> None:
        self.compare(SHARED_MEMORY)


class ReplicaStress(SharedCase):
    MOVES = int(os.environ.get("OMIG_STRESS_MOVES", "12"))

    def raise_numbers(self, words: memoryview, is_over: threading.Event) -> None:
        pauses = random.Random(SEED)
        with words:
            while not is_over.wait(pauses.expovariate(20)):
                for at in range(0, len(words), 512):
                    words[at] += 1

    def test_stores_are_seen_in_their_order(self) -> None:
        os.truncate(self.data, 4 << 20)
        self.start(self.compile("snapshots"))
        is_over = threading.Event()
        writer = threading.Thread(target=self.raise_numbers, args=(memoryview(self.map_here()).cast("q"), is_over))
        writer.start()
        self.addCleanup(writer.join)
        self.addCleanup(is_over.set)
        self.send("")
        choices = random.Random(SEED)
        rounds_away = 0
        for _ in range(self.MOVES):
            run(OMCTL, "migrate", self.process.pid, choices.choice(["node2", "node3"]))
            for _ in range(8):
                for number in choices.choice([[], [signal.SIGUSR1], [signal.SIGSTOP, signal.SIGCONT]]):
                    self.process.send_signal(number)
                self.assertEqual(self.process.stdout.readline(), "\n", f"seed {SEED}")
            rounds_away += where(self.process.pid) != "node1"
        self.assertEqual((self.process.communicate()[0].strip(), self.process.returncode), ("", 0), f"seed {SEED}")
        self.assertGreater(rounds_away, 0, f"seed {SEED}")


if __name__ == "__main__":
    unittest.main()
