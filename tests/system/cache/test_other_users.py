# SPDX-License-Identifier: Apache-2.0
"""A user who is not root can take no lease on the files of others, which are cached for their age."""
import mmap
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from workers import Case

USER, SET_DUMPABLE = 54321, 4
# Python's own mappings keep a descriptor.
MAP = """libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.c_void_p
def mapped(fd, prot): return (ctypes.c_char * 4096).from_address(libc.mmap(None, 4096, prot, mmap.MAP_SHARED, fd, 0))"""


@unittest.skipIf(os.getuid() != 0, "needs root")
class OtherUsers(Case):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(dir="/var/tmp")))
        self.root.chmod(0o777)
        os.chdir(self.root)
        self.guest = self.worker()  # The user may be unable to reach this Python and the build.
        self.guest.run(MAP, f"os.setgroups([]), os.setgid({USER}), os.setuid({USER}), libc.prctl({SET_DUMPABLE}, 1)")

    def old_file(self, mode):
        """Returns the path of a file of root's whose ctime is years old."""
        if not shutil.which("debugfs"):
            self.skipTest("needs debugfs")
        Path("files").mkdir()
        Path("files/old").write_bytes(b"A" * 4096)
        Path("files/old").chmod(mode)
        subprocess.run(["mkfs.ext4", "-q", "-I256", "-d", "files", "image", "4M"], check=True, capture_output=True)
        for field, value in ("ctime", "20200101"), ("ctime_extra", "4000"):
            subprocess.run(["debugfs", "-w", "-R", f"sif old {field} {value}", "image"], check=True, capture_output=True)
        if subprocess.run(["mount", "-o", "loop", "image", "files"], capture_output=True).returncode:
            self.skipTest("this machine cannot mount an image")
        self.addCleanup(subprocess.run, ["umount", "--lazy", self.root / "files"], check=True)
        return self.root / "files/old"

    def test_a_daemon_stores_to_its_file_below_var(self):
        path = self.old_file(0o644)
        with open(path, "r+b") as file, mmap.mmap(file.fileno(), 0) as published:
            self.guest.move("node2")
            read = f"open({str(path)!r}, 'rb').read(1)"
            self.assertEqual(self.guest.run(read, read, read), ["b'A'"] * 3)
            published[:1] = b"B"
            self.assertEqual(self.guest.run(read), ["b'B'"])

    def test_a_store_to_a_mapping_that_was_made_writable_is_seen(self):
        path = self.old_file(0o666)
        self.guest.run(f"memory = mapped(os.open({str(path)!r}, os.O_RDWR), mmap.PROT_READ)")
        self.guest.move("node2")
        self.guest.run("[os.stat('files/old') for _ in range(3)]")
        add = "ctypes.CDLL('libatomic.so.1')['__atomic_fetch_add_1'](memory, 1, 5) & 255"
        self.assertEqual(self.guest.run("memory[0]", "libc.mprotect(memory, 4096, 3)", add, "memory[0]"),
                         ["b'A'", "0", "65", "b'B'"])


if __name__ == "__main__":
    unittest.main()
