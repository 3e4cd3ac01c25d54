# SPDX-License-Identifier: Apache-2.0
"""What is read ahead in a file with a writer, or posted to it, gives the results that single calls would."""
import os
import re
import subprocess
import unittest
from pathlib import Path

from test_space import OwnDisk
from workers import Case, until

EXT4 = ["mkfs.ext4", "-b", "4096", "-N64", "-O", "^has_journal"]
BLOCK = 4096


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


class DiskLimits(OwnDisk):
    def test_a_bad_block_is_no_end_of_file(self):
        self.mount(EXT4, "loop,noatime")
        with open("disk/f", "wb") as file:
            file.write(os.urandom(1 << 20))
            file.flush()
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        extents = subprocess.check_output(["filefrag", "-v", "disk/f"], text=True)
        first_block = int(re.search(r"^ +0: +0\.\. *\d+: +(\d+)", extents, re.MULTILINE)[1])
        device = subprocess.check_output(["findmnt", "-no", "SOURCE", "disk"], text=True).strip()
        os.truncate("image", (first_block + 25) * BLOCK)
        subprocess.run(["losetup", "--set-capacity", device], check=True)
        steps = "f = os.open('disk/f', os.O_RDWR)", f"while os.read(f, {BLOCK}): pass", "os.lseek(f, 0, os.SEEK_CUR)"
        self.assertEqual(self.once(*steps)[1], "EIO")

    def test_a_write_at_the_largest_size_fails_at_once(self):
        self.mount(EXT4, "loop")
        for flags, seek in ("os.O_APPEND", "0"), ("0", "os.lseek(f, 0, os.SEEK_END)"):
            results = self.once(f"f = os.open('disk/f', os.O_RDWR | os.O_CREAT | os.O_TRUNC | {flags})",
                                *["os.write(f, b'.')"] * 3, f"os.ftruncate(f, {2**44 - BLOCK})", seek,
                                "os.write(f, b'.')", "os.close(f)")
            self.assertEqual(results[-2:], ["EFBIG", "None"])


if __name__ == "__main__":
    unittest.main()
