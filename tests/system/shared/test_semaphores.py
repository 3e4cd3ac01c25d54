# SPDX-License-Identifier: Apache-2.0
"""sem_trywait and sem_post on remote memory. These tests run on node 1 of a lab."""
import ctypes
import errno
import json
import tempfile
import threading
import unittest

from tests.system.ordinary.test_ordinary import OMCTL, run
from tests.system.shared.test_shared import SharedCase, where

LIBC = ctypes.CDLL("libc.so.6")
TAKE, POST = "libc.sem_trywait(at(0))", "libc.sem_post(at(0))"


class Semaphores(SharedCase):
    def setUp(self) -> None:
        super().setUp()
        self.here = self.map_here()
        self.semaphore = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(self.here)))
        LIBC.sem_init(self.semaphore, 1, 1)
        self.start_mapper("import queue")
        self.tell(f"{TAKE}; {POST}")

    def tearDown(self) -> None:
        self.assertEqual(where(self.process.pid), "node2", self.reason())

    def test_a_lock_waits_only_to_be_taken(self) -> None:
        self.assertEqual(self.value(f"{{({TAKE}, {POST}) for _ in range(40)}}"), "{(0, 0)}")
        waits = json.loads(run(OMCTL, "why", self.process.pid, "--json")[1])["waits"]
        self.assertIn(sum(wait["count"] for wait in waits if wait["call"] == "shared memory"), range(40, 50))

    def test_a_lock_is_given_back_at_once_after_another_semaphore_was_posted(self) -> None:
        LIBC.sem_init(ctypes.c_void_p(self.semaphore.value + 64), 1, 0)
        self.assertEqual(self.value(f"{{({TAKE}, libc.sem_post(at(64)), {POST}) for _ in range(40)}}"), "{(0, 0, 0)}")
        waits = json.loads(run(OMCTL, "why", self.process.pid, "--json")[1])["waits"]
        self.assertIn(sum(wait["count"] for wait in waits if wait["call"] == "shared memory"), range(80, 90))
        self.assertEqual((self.here[0], self.here[64]), (1, 40))

    def test_a_lock_from_sem_wait_is_given_back_at_once_too(self) -> None:
        """Python calls that when sem_trywait has failed."""
        LIBC.sem_init(ctypes.c_void_p(self.semaphore.value + 64), 1, 0)
        turn = f"libc.sem_trywait(at(64)), libc.sem_wait(at(0)), {POST}"
        self.assertEqual(self.value(f"{{({turn}) for _ in range(40)}}"), "{(-1, 0, 0)}")
        waits = json.loads(run(OMCTL, "why", self.process.pid, "--json")[1])["waits"]
        self.assertIn(sum(wait["count"] for wait in waits if wait["call"] == "shared memory"), range(80, 115))
        self.assertEqual(self.here[0], 1)

    def test_both_limits_give_their_errors(self) -> None:
        self.assertEqual(self.value(f"{TAKE}, {TAKE}, ctypes.get_errno()"), f"0 -1 {errno.EAGAIN}")
        LIBC.sem_init(self.semaphore, 1, 2**31 - 1)
        self.assertEqual(self.value(f"{POST}, ctypes.get_errno(), {TAKE}, {POST}, {POST}"),
                         f"-1 {errno.EOVERFLOW} 0 0 -1")

    def test_a_post_wakes_a_stranger_behind_earlier_writes_and_without_a_further_call(self) -> None:
        self.tell(TAKE)
        self.send(f"[os.pwrite(file.fileno(), b'%d' % n, 100) for n in range(9)]; {POST}; all(iter(lambda: 1, 0))")
        LIBC.sem_wait(self.semaphore)
        self.assertEqual(self.here[100:101], b"8")

    def test_another_thread_finds_the_post(self) -> None:
        self.tell("orders, done = queue.SimpleQueue(), queue.SimpleQueue()")
        self.tell("threading.Thread(target=lambda: [done.put(memory[orders.get()]) for _ in range(30)]).start()")
        self.assertEqual(self.value(f"{{({TAKE}, {POST}, orders.put(0), done.get())[-1] for _ in range(30)}}"), "{1}")

    def test_it_excludes_a_stranger_between_moves(self) -> None:
        def count() -> None:
            for _ in range(30):
                LIBC.sem_wait(self.semaphore)
                self.here[100] += 1
                LIBC.sem_post(self.semaphore)
        for node in ("node3", "node2", "node3", "node2"):
            self.send(f"for _ in range(20): {TAKE} and libc.sem_wait(at(0)); memory[100] += 1; {POST}")
            stranger = threading.Thread(target=count)
            stranger.start()
            self.move(node)
            stranger.join()
            self.assertEqual(self.process.stdout.readline(), "done\n")
        self.assertEqual((self.here[0], self.here[100]), (1, 200))


class NewSemaphores(SharedCase):
    """The process leaves without any shared memory, as a script does that has yet to import its libraries."""

    def setUp(self) -> None:
        super().setUp()
        self.start_python()
        self.tell("import multiprocessing.pool, os, signal, threading")
        self.move("node2")

    def test_pools_of_threads_come_and_go(self) -> None:
        for _ in range(3):
            self.tell("with multiprocessing.pool.ThreadPool(3) as pool: got = pool.map(abs, [-1, -2])")
            self.assertEqual(self.value("got"), "[1, 2]")
        self.assert_on("node2")

    def test_a_thread_waits_for_one_through_moves(self) -> None:
        self.tell("semaphore = multiprocessing.Semaphore(0); waiter = threading.Thread(target=semaphore.acquire)")
        self.assertEqual(self.value("waiter.start(), semaphore.acquire(timeout=0.01)"), "None False")
        self.assert_on("node2")
        for node in ("node3", "node1", "node2"):
            self.move(node)
        self.tell("semaphore.release(); semaphore.release(); waiter.join()")
        self.assertEqual(self.value("semaphore.get_value()"), "1")

    def test_an_action_for_sigbus_from_before_it_holds(self) -> None:
        self.tell("signal.signal(signal.SIGBUS, signal.SIG_IGN)")
        self.tell("multiprocessing.Lock().acquire(); signal.raise_signal(signal.SIGBUS)")
        self.assert_on("node2")

    def test_small_writes_to_stderr_go_on(self) -> None:
        self.tell("os.dup2(os.open('log', os.O_WRONLY | os.O_CREAT), 2)")
        self.tell("for n in range(500): os.write(2, b'%d ' % n); n % 100 == 50 and multiprocessing.Lock()")
        self.assertEqual((self.directory / "log").read_text().split(), [str(n) for n in range(500)])
        self.assert_on("node2")

    def test_openmp_registers_itself_but_other_small_files_are_mapped_at_home(self) -> None:
        for name, node in (("__KMP_REGISTERED_LIB_", "node2"), ("other", "node1")):
            file = self.enterContext(tempfile.NamedTemporaryFile(prefix=name, dir="/dev/shm"))
            file.truncate(1024)
            self.tell(f"import mmap; mmap.mmap(os.open({file.name!r}, os.O_RDWR), 1024).write(b'name')")
            self.assertEqual((file.read(4), where(self.process.pid)), (b"name", node))

    def test_a_child_makes_one_after_its_parent_has_closed_its_own(self) -> None:
        self.tell("multiprocessing.Lock().acquire()")
        self.tell("use = lambda made: (made.acquire(), made.release(), made.release(), made.get_value())[-1]")
        self.tell("child = os.fork() or os._exit(use(multiprocessing.Semaphore(5)))")
        self.assertEqual(self.value("os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])"), "6")
        self.assert_on("node2")

    def test_a_pool_of_processes_starts_at_home(self) -> None:
        self.assertEqual(self.value("multiprocessing.get_context('fork').Pool(2).map(abs, [-1, -2])"), "[1, 2]")
        self.assertEqual(self.reason(), "a child would share its semaphores")


if __name__ == "__main__":
    unittest.main()
