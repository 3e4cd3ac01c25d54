# SPDX-License-Identifier: Apache-2.0
"""What is read ahead in a file with a writer, or posted to it, gives the results that single calls would.
Bad blocks and full disks never pass for the end of a file."""
import os
import subprocess
import unittest
from pathlib import Path

from bad_blocks import BLOCK, mount_bad_file
from test_space import OwnDisk
from workers import Case, homed, until


class BusyWriter(Case):
    def test_a_reader_never_goes_back_in_time(self):
        """The writer stores each number at the start and then far behind it. The reader looks the other way round."""
        Path("counts").write_bytes(bytes(65536))
        self.native.send("import itertools; words = memoryview(mmap.mmap(os.open('counts', os.O_RDWR), 0)).cast('Q')",
                         "for n in itertools.count(): words[0] = n; words[8000] = n")
        until(lambda: any(Path("counts").read_bytes()))
        self.away.run("def word(fd, n): os.lseek(fd, 8 * n, 0); return int.from_bytes(os.read(fd, 8), 'little')",
                      "def turn():\n fd = os.open('counts', os.O_RDONLY); word(fd, 0)\n"
                      " later, earlier = word(fd, 8000), word(fd, 0); os.close(fd); return later > earlier")
        self.assertEqual(self.away.run("sum(turn() for _ in range(200))"), ["0"])


@unittest.skipIf(os.getuid() != 0, "needs root")
class DiskLimits(OwnDisk):
    def test_a_bad_block_is_no_end_of_file(self):
        mount_bad_file(self, self.root / "d")
        steps = "f = os.open('d/f', os.O_RDWR)", f"while os.read(f, {BLOCK}): pass", "os.lseek(f, 0, os.SEEK_CUR)"
        self.assertEqual(self.once(*steps)[1], "EIO")

    def test_a_page_that_cannot_be_read_stops_a_move(self):
        """Reading a hole allocates it. So the file system is full before the last page, which alone has data."""
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", "d"], check=True)
        self.addCleanup(subprocess.run, ["umount", "--lazy", self.root / "d"], check=True)
        for flags in "mmap.MAP_PRIVATE", "mmap.MAP_SHARED":
            worker = self.worker()
            worker.run("f = os.open('d', os.O_RDWR | os.O_TMPFILE); os.pwrite(f, b'data', (4 << 20) - 4)",
                       f"memory = mmap.mmap(f, 0, {flags})")
            answer = homed({"op": "migrate", "pid": worker.pid, "to": "node2"})
            self.assertEqual(worker.run("memory[-4:]", "memory.close(), os.close(f)")[0], "b'data'")
            self.assertIn("cannot be read", answer["reason"])

    def test_a_write_at_the_largest_size_fails_at_once(self):
        self.mount(["mkfs.ext4", "-b", str(BLOCK), "-N64", "-O", "^has_journal"], "loop")
        for flags, seek in ("os.O_APPEND", "0"), ("0", "os.lseek(f, 0, os.SEEK_END)"):
            results = self.once(f"f = os.open('disk/f', os.O_RDWR | os.O_CREAT | os.O_TRUNC | {flags})",
                                *["os.write(f, b'.')"] * 3, f"os.ftruncate(f, {2**44 - BLOCK})", seek,
                                "os.write(f, b'.')", "os.close(f)")
            self.assertEqual(results[-2:], ["EFBIG", "None"])


if __name__ == "__main__":
    unittest.main()
