# SPDX-License-Identifier: Apache-2.0
"""Writes of more than 64 MiB, which no single message can carry."""
import os
import re
import unittest
from pathlib import Path

from workers import Case, Worker, forced_returns

BYTES = 70_000_000


class LargeWrites(Case):
    def test_every_kind_is_done_away(self):
        self.once("import random, tempfile, zlib; file = tempfile.TemporaryFile(); fd = file.fileno()",
                  f"data = random.Random(1).randbytes(10_007) * {BYTES // 10_007}; parts = [b'head', b'', data, b'end']",
                  "def seen(): return os.lseek(fd, 0, 1), zlib.crc32(os.pread(fd, 1 << 30, 0)), os.ftruncate(fd, 0)")
        for call in "writev(fd, parts)", "pwritev(fd, parts, 5)", "pwrite(fd, data, 7)", "write(fd, data)":
            self.once("os.lseek(fd, 3, 0)", f"os.{call}", "os.write(fd, b'behind')", "seen()")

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


if __name__ == "__main__":
    unittest.main()
