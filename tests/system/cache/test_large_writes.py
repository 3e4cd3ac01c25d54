# SPDX-License-Identifier: Apache-2.0
"""Writes that travel in pieces: those of more than 64 MiB, and those of which a stream takes only a part."""
import fcntl
import itertools
import os
import random
import re
import signal
import socket
import unittest
import zlib
from pathlib import Path

from servers import common_directory
from test_mfs import bytes_on_homes_link
from workers import Case, Worker, forced_returns

BYTES = 70_000_000


class LargeWrites(Case):
    def test_every_kind_is_done_away(self):
        self.once("import random, tempfile, zlib; file = tempfile.TemporaryFile(); fd = file.fileno()",
                  f"data = random.Random(1).randbytes(10_007) * {BYTES // 10_007}",
                  "parts = [b'head', b'', data, b'end']",
                  "def seen(): return os.lseek(fd, 0, 1), zlib.crc32(os.pread(fd, 1 << 30, 0)), os.ftruncate(fd, 0)")
        for call in "writev(fd, parts)", "pwritev(fd, parts, 5)", "pwrite(fd, data, 7)", "write(fd, data)":
            self.once("os.lseek(fd, 3, 0)", f"os.{call}", "os.write(fd, b'behind')", "seen()")

    def test_a_direct_read_is_whole_too(self):
        path = common_directory(self, "/var/tmp") / "direct"
        path.write_bytes(bytes(68 << 20))
        self.once(f"os.readv(os.open({str(path)!r}, os.O_DIRECT), [mmap.mmap(-1, 68 << 20, mmap.MAP_PRIVATE)])")

    def test_a_short_one_leaves_the_offset_behind_its_bytes(self):
        self.once("import tempfile; file = tempfile.TemporaryFile(); fd = file.fileno()",
                  "resource.setrlimit(resource.RLIMIT_FSIZE, (20_000_000, resource.RLIM_INFINITY))",
                  f"os.writev(fd, [b'head', bytes({BYTES})])", "os.lseek(fd, 0, 1), os.fstat(fd).st_size")

    def write_beside_another(self, flags):
        """Returns the pid of the guest, whose bytes must lie together."""
        fd = os.open("log", os.O_WRONLY | os.O_CREAT | flags)
        self.addCleanup(os.close, fd)
        other, guest = self.worker(pass_fds=[fd]), Worker(self.root, pass_fds=[fd])
        self.addCleanup(guest.close)
        guest.move("node2")
        other.run(f"os.write({fd}, b'o')")
        other.send(f"while not os.path.exists('stop'): os.write({fd}, b'o')")
        written = guest.run(f"os.write({fd}, b'g' * {BYTES})")
        Path("stop").touch()
        other.receive()
        self.assertEqual(written, [str(BYTES)])
        self.assertEqual([len(run) for run in re.split(b"o+", Path("log").read_bytes()) if run], [BYTES])
        return guest.pid

    def test_no_write_through_the_same_offset_gets_in_between(self):
        self.assertFalse(forced_returns(self.write_beside_another(0)))

    def test_no_append_gets_in_between(self):
        self.assertTrue(forced_returns(self.write_beside_another(os.O_APPEND)))


SEND = """def send(write, data):
    rest = memoryview(data)
    while rest:
        select.select([], [fd], [])
        try:
            rest = rest[write(rest):]
        except BlockingIOError:
            pass
    os.close(fd)"""
CALLS = {"write": "os.write(fd, rest)", "writev": "os.writev(fd, [rest[:7], b'', rest[7:99_999], rest[99_999:]])",
         "send": "stream.send(rest)", "sendmsg": "stream.sendmsg([rest[:50_000], rest[50_000:]])"}


def data_of(size):
    return (random.Random(1).randbytes(10_007) * (size // 10_007 + 1))[:size]


class StreamWrites(Case):
    def connect(self, is_pipe, size):
        """Returns a guest with `data` for its `fd`, and the other end."""
        ours, theirs = os.pipe() if is_pipe else (each.detach() for each in socket.socketpair())
        reader = open(ours, "rb", buffering=0)
        self.addCleanup(reader.close)
        guest = self.worker(pass_fds=[theirs])
        os.close(theirs)
        guest.run(f"import random, select, socket; fd = {theirs}", SEND,
                  "pass" if is_pipe else "stream = socket.socket(fileno=fd)")
        guest.move("node2")
        guest.run(f"data = (random.Random(1).randbytes(10_007) * ({size} // 10_007 + 1))[:{size}]")
        return guest, reader

    @unittest.skipUnless("eth0:" in Path("/proc/net/dev").read_text(), "the lab has no links of its own")
    def test_only_what_is_taken_travels(self):
        size = 6_000_000
        for name, call in CALLS.items():
            with self.subTest(name):
                guest, reader = self.connect(name.startswith("write"), size)
                before = bytes_on_homes_link()
                guest.send("os.set_blocking(fd, False)", f"send(lambda rest: {call}, data)")
                self.assertEqual(zlib.crc32(reader.readall()), zlib.crc32(data_of(size)))
                self.assertEqual(guest.receive(), ["None", "None"])
                self.assertLess(bytes_on_homes_link() - before, 5 * size)

    def test_a_count_is_short_only_if_the_buffer_is_full(self):
        for name in "write", "writev":
            with self.subTest(name):
                guest, reader = self.connect(True, 2_000_000)
                guest.run("os.set_blocking(fd, False)", "rest = memoryview(data)")
                for room in 1 << 16, 1 << 20:
                    fcntl.fcntl(reader, fcntl.F_SETPIPE_SZ, room)
                    self.assertEqual(guest.run(CALLS[name]), [str(room)])
                    self.assertEqual(reader.read(1 << 21), data_of(room))

    def test_a_blocking_one_is_done_away_as_a_whole(self):
        for name, call in CALLS.items():
            with self.subTest(name):
                guest, reader = self.connect(name.startswith("write"), BYTES)
                guest.send("rest = memoryview(data)", call, "os.close(fd)")
                self.assertEqual(zlib.crc32(reader.readall()), zlib.crc32(data_of(BYTES)))
                self.assertEqual(guest.receive()[1], str(BYTES))

    def test_the_rest_never_reaches_the_next_owner_of_the_number(self):
        guest, reader = self.connect(True, 1 << 20)
        taken = int(guest.run("os.set_blocking(fd, False)", "os.write(fd, data)", "os.set_blocking(fd, True)")[1])
        self.assertEqual(len(reader.read(taken)), taken)
        guest.run("import threading; counts = []",
                  "writer = threading.Thread(target=lambda: counts.append(os.write(fd, data))); writer.start()")
        first = reader.read(1)
        guest.run("os.dup2(os.open('other', os.O_WRONLY | os.O_CREAT), fd)")
        arrived = len(first + reader.readall())
        self.assertEqual(guest.run("writer.join()", "counts", "os.fstat(fd).st_size")[1:], [f"[{arrived}]", "0"])

    def test_a_reader_that_leaves_raises_sigpipe(self):
        guest, reader = self.connect(True, BYTES)
        guest.send("signal.signal(signal.SIGPIPE, signal.SIG_DFL)", "os.write(fd, data)")
        left = 20_000_000
        while left > 0:
            left -= len(reader.read(left))
        reader.close()
        self.assertEqual(guest.process.wait(), -signal.SIGPIPE)

    def test_moves_and_signals_neither_lose_nor_repeat_a_byte(self):
        size = 12_000_000
        for (name, call), blocks in itertools.product(CALLS.items(), (False, True)):
            with self.subTest(name, blocks=blocks):
                guest, reader = self.connect(name.startswith("write"), size)
                guest.run("signal.signal(signal.SIGUSR1, lambda *_: None)", f"os.set_blocking(fd, {blocks})")
                guest.send(f"send(lambda rest: {call}, data)")
                got, places = bytearray(), itertools.cycle(["node3", "home", "node2"])
                while part := reader.read(1 << 20):
                    got += part
                    if len(got) // 500_000 != (len(got) - len(part)) // 500_000:
                        os.kill(guest.pid, signal.SIGUSR1)
                    if len(got) // 2_100_000 != (len(got) - len(part)) // 2_100_000:
                        guest.move(next(places))
                self.assertEqual(zlib.crc32(got), zlib.crc32(data_of(size)))
                self.assertEqual(guest.receive(), ["None"])


if __name__ == "__main__":
    unittest.main()
