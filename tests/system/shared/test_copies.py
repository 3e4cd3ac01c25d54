# SPDX-License-Identifier: Apache-2.0
"""Guests that map new files shared, for reading. These tests run on node 1 of a lab, and play the writer."""
import itertools
import os
import random
import shutil
import signal
import tempfile
import time
import unittest
import zlib
from pathlib import Path

from tests.system.ordinary.test_ordinary import OMCTL, run
from tests.system.shared.test_shared import PRELUDE, SEED, SharedCase, listed, where

SMALL, LARGE = 100_000, 40 << 20
MAP = "map_it = lambda path, at=0: mmap.mmap((f := open(path, 'rb')).fileno(), 0, prot=mmap.PROT_READ, offset=at)"


class NewFileCase(SharedCase):
    MAPS_AWAY = True

    def start_reader(self, size: int = SMALL, *lines: str, directory: Path | None = None) -> None:
        self.data = Path(self.enterContext(tempfile.TemporaryDirectory(dir=directory or self.directory))) / "data"
        self.data.write_bytes(b"old" + random.Random(SEED).randbytes(size))
        self.start_python()
        for line in (PRELUDE, MAP, f"from zlib import crc32; path = {str(self.data.resolve())!r}", *lines):
            self.tell(line)
        self.tell("" if self.MAPS_AWAY else "memory = map_it(path)")
        self.move("node2")
        self.tell("os.stat(path); os.stat(path); os.stat(path); memory = map_it(path)" if self.MAPS_AWAY else "")
        self.assertEqual(self.value("memory[:3]"), "b'old'")
        self.assert_away()

    def assert_away(self) -> None:
        self.assertEqual(where(self.process.pid), "node2", self.reason())

    def assert_reads(self, offset: int = 0) -> None:
        self.assertEqual(self.value("crc32(memory)"), str(zlib.crc32(self.data.read_bytes()[offset:])), f"seed {SEED}")

    def write_here(self) -> None:
        with open(self.data, "r+b") as file:
            file.write(b"new")

    def store_here(self) -> None:
        with self.map_here() as memory:
            memory[:3] = b"new"


class NewCopies(NewFileCase):
    def test_it_sees_a_change_that_it_is_told_of(self) -> None:
        for size, directory, change in itertools.product((SMALL, LARGE), (None, Path("/dev/shm")),
                                                         (self.write_here, self.store_here)):
            with self.subTest(size=size, directory=directory, change=change.__name__):
                self.start_reader(size, directory=directory)
                change()
                self.assertEqual(self.value("memory[:3]"), "b'new'")

    def test_it_sees_its_own_write(self) -> None:
        self.start_reader()
        self.assertEqual(self.value("os.write(os.open(path, os.O_RDWR), b'own'), memory[:3]"), "3 b'own'")

    def test_a_signal_tells_it(self) -> None:
        for setup, wait in (("signal.pthread_sigmask(signal.SIG_BLOCK, [10])", "signal.sigwait([10])"),
                            ("got = []; signal.signal(10, lambda *_: got.append(1))",
                             "any(got for _ in iter(int, 1))")):
            self.start_reader(SMALL, setup)
            self.tell(f"print('waits', flush=True); {wait}; print(memory[:3])", "waits")
            self.store_here()
            self.process.send_signal(signal.SIGUSR1)
            self.assertEqual(self.answer(), "b'new'")

    def test_the_end_of_a_stop_tells_it(self) -> None:
        self.start_reader(SMALL)
        self.send("os.kill(os.getpid(), signal.SIGSTOP); print(memory[:3])")
        os.waitpid(self.process.pid, os.WUNTRACED)
        self.write_here()
        self.process.send_signal(signal.SIGCONT)
        self.assertEqual(self.answer(), "b'new'")

    def test_a_new_mapping_of_another_file_tells_it(self) -> None:
        flag = self.directory / "flag"
        flag.write_bytes(b"0")
        self.start_reader(SMALL, "libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.c_void_p",
                          "look = lambda: ctypes.string_at(libc.mmap(None, 1, 1, mmap.MAP_PRIVATE, fd, None), 1)")
        self.tell("fd = os.open('flag', os.O_RDONLY)")
        with open(flag, "r+b", 0) as file:
            self.tell("print('waits', flush=True); any(sum(range(200_000)) and look() == b'1' for _ in iter(int, 1)); "
                      "print(memory[:3])", "waits")
            self.write_here()
            file.write(b"1")
        self.assertEqual(self.answer(), "b'new'")

    def test_remote_memory_tells_it(self) -> None:
        flag = self.map_here()
        self.start_reader(SMALL, "flag = mmap.mmap(os.open('data', os.O_RDWR), 0)")
        self.send("flag[1] = 1; any(time.sleep(0.002) or flag[0] for _ in iter(int, 1)); print(memory[:3])")
        self.until(lambda: flag[1])
        self.store_here()
        flag[0] = 1
        self.assertEqual(self.answer(), "b'new'")

    def test_a_page_of_the_same_file_tells_it(self) -> None:
        self.start_reader(LARGE)
        self.tell("print('waits', flush=True); at = len(memory) - 4096; "
                  "print(any(time.sleep(0.005) or memory[at:at + 4] == b'flag' "
                  "for at in range(at, 8 << 20, -(1 << 19))), memory[:3])", "waits")
        with self.map_here() as memory:
            memory[:3] = b"new"
            for at in range(len(memory) - 4096, 8 << 20, -(1 << 19)):
                memory[at:at + 4] = b"flag"
        self.assertIn(self.answer(), ("True b'new'", "False b'new'", "False b'old'"))

    def test_it_sees_a_change_that_nobody_tells_it_of(self) -> None:
        self.start_reader()
        self.tell("print('waits', flush=True); any(memory[:3] == b'new' for _ in iter(int, 1))", "waits")
        self.store_here()
        self.assertEqual(self.process.stdout.readline(), "done\n")

    def test_it_keeps_a_file_that_loses_its_name(self) -> None:
        self.start_reader(LARGE)
        expected = zlib.crc32(self.data.read_bytes())
        self.data.unlink()
        self.data.write_bytes(b"another")
        self.assertEqual(self.value("crc32(memory)"), str(expected))

    def test_a_file_that_it_has_unmapped_may_change(self) -> None:
        for size in (SMALL, LARGE):
            self.start_reader(size)
            self.tell("memory = map_it(path); memory.close()")
            self.store_here()
            self.tell("memory = map_it(path)")
            self.assert_reads()
            self.assert_away()

    def test_a_child_that_is_born_away_sees_a_change(self) -> None:
        self.start_reader()
        self.tell("os.wait() if os.fork() else "
                  "[print('waits', flush=True), os.read(0, 1), print(memory[:3], flush=True), os._exit(0)]", "waits")
        self.store_here()
        self.send("")
        self.assertEqual(self.answer(), "b'new'")

    def test_a_change_is_seen_after_a_move(self) -> None:
        self.start_reader(directory=Path("/dev/shm"))
        run(OMCTL, "migrate", self.process.pid, "node3")
        self.assertNotEqual(where(self.process.pid), "node2")  # Its host answers only once it has left.
        self.store_here()
        self.assertEqual(self.value("memory[:3]"), "b'new'")


class WatchedReplicas(NewCopies):
    MAPS_AWAY = False

    def test_calls_at_home_leave_them_until_a_writer_comes(self) -> None:
        self.start_reader()
        before = listed(self.process.pid)["calls"]
        self.tell("for _ in range(200): crc32(memory); os.getppid()")
        self.assertLess(listed(self.process.pid)["calls"] - before, 500)  # Each getppid is two, with its sync signal.
        self.assert_away()
        self.store_here()
        self.assert_reads()
        self.assert_away()

    def test_the_name_may_be_that_of_another_file(self) -> None:
        self.start_reader(SMALL, "first = map_it(path); os.rename(path, path + '.first'); open(path, 'w').write('old')")
        with open(f"{self.data}.first", "r+b") as file:
            self.assertEqual(self.value("first[:3]"), "b'old'")
            file.write(b"new")
        self.assertEqual(self.value("first[:3]"), "b'new'")


@unittest.skipUnless(os.access("/dev/fuse", os.R_OK | os.W_OK), "files cannot be paged without /dev/fuse")
class PagedCopies(NewFileCase):
    def sent_bytes(self) -> int:
        """A reader that the stream stays ahead of never waits, so its waits do not show what it was sent."""
        rows = Path("/proc/net/dev").read_text().partition("eth0:")[2]
        if not rows:
            self.skipTest("the nodes of this lab have no links of their own")
        return int(rows.split()[8])

    def test_later_mappings_bring_nothing(self) -> None:
        self.start_reader(LARGE)
        untouched = self.sent_bytes()
        self.assert_reads()
        before = self.sent_bytes()
        self.assertGreater(before - untouched, LARGE / 2)
        for offset in (1 << 16, 4096, 0):
            self.tell(f"memory.close(); memory = map_it(path, {offset})")
            self.assert_reads(offset)
        self.assertLess(self.sent_bytes() - before, LARGE / 10)  # An open asks for the file's start, in case.
        self.assert_away()

    def test_a_file_may_be_deleted_before_it_is_unmapped(self) -> None:
        self.start_reader(LARGE)
        self.data.unlink()
        self.tell("")
        self.tell("memory.close()")
        self.assert_away()


@unittest.skipUnless(os.access("/dev/fuse", os.R_OK | os.W_OK), "files cannot be paged without /dev/fuse")
class SettledCopies(SharedCase):
    def setUp(self) -> None:
        """The file is so large that the node does not take its own copy of it."""
        super().setUp()
        self.old = self.directory / "old"
        self.old.touch()
        os.truncate(self.old, 300 << 20)
        time.sleep(self.old.stat().st_ctime + 62 - time.time())  # Nothing can set a ctime back.

    def test_a_file_with_a_writer_is_not_copied_by_a_move(self) -> None:
        """Its stores move no ctime while their pages stay dirty."""
        self.start_python()
        self.tell(f"{PRELUDE}; {MAP}; old = map_it('old')")
        with open(self.old, "r+b", 0) as file:
            self.move("node2")
            file.write(b"\1")
            self.assertEqual(self.value("old[0]"), "1")
            self.assertEqual(where(self.process.pid), "node2", self.reason())

    def test_an_idle_writer_brings_no_worker_of_a_pool_home(self) -> None:
        self.start_mapper(MAP)
        with open(self.old, "r+b"):
            self.tell("os.stat('old'); os.stat('old'); os.stat('old'); old = map_it('old')")
            self.assertEqual(self.value("old[0], old[200 << 20]"), "0 0")
        self.assertEqual(where(self.process.pid), "node2", self.reason())

    def test_a_page_of_the_same_file_tells_it(self) -> None:
        self.start_python()
        self.tell(f"{PRELUDE}; {MAP}")
        self.move("node2")
        self.tell("os.stat('old'); os.stat('old'); os.stat('old'); memory = map_it('old'); memory[0]")
        self.tell("out = os.open('progress', os.O_WRONLY | os.O_CREAT)")
        # Those writes are posted, so no reply leads to a check.
        self.send("print(any(sum(range(400_000)) and os.write(out, b'x') and memory[n << 20] for n in range(1, 300)), "
                  "memory[0])")
        self.until(lambda: (self.directory / "progress").stat().st_size > 20)
        with open(self.old, "r+b", 0) as file:
            for number in range(300):
                os.pwrite(file.fileno(), b"\1", number << 20)
        self.assertEqual(self.answer(), "True 1")


class EqualFiles(SharedCase):
    def test_equal_libraries_keep_their_names(self) -> None:
        source = self.directory / "equal.c"
        source.write_text("int one(void) { return 1; }\n")
        first, second = self.directory.resolve() / "first.so", self.directory.resolve() / "second.so"
        self.assertEqual(run("gcc", "-shared", "-fPIC", source, "-o", first), (0, ""))
        shutil.copy(first, second)
        for _ in range(2):  # The second program finds the copy that the first has brought.
            self.start_python()
            self.tell(f"import ctypes; both = ctypes.CDLL({str(first)!r}), ctypes.CDLL({str(second)!r})")
            names = f"[line.split()[-1] for line in open('/proc/self/maps') if {str(first.parent)!r} in line]"
            at_home = self.value(names)
            for node in ("node2", "node3", "node1"):
                self.move(node)
                self.assertEqual(self.value(names), at_home, node)
            self.finish()


if __name__ == "__main__":
    unittest.main()
