# SPDX-License-Identifier: Apache-2.0
"""A user who is not root can take no lease on the files of others, and cannot inspect every relative."""
import mmap
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from workers import Case, Worker, forced_returns, homed, mount_image, waits_in

USER, GET_DUMPABLE, SET_DUMPABLE = 54321, 3, 4
# Python's own mappings keep a descriptor.
MAP = """libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.c_void_p
def mapped(fd, prot): return (ctypes.c_char * 4096).from_address(libc.mmap(None, 4096, prot, mmap.MAP_SHARED, fd, 0))"""


@unittest.skipIf(os.getuid() != 0, "needs root")
class OtherUsers(Case):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(dir="/var/tmp")))
        self.root.chmod(0o777)
        os.chdir(self.root)
        os.mkdir("files")
        self.guest = self.worker()  # The user may be unable to reach this Python and the build.
        self.guest.run(MAP, f"os.setgroups([]), os.setgid({USER}), os.setuid({USER}), libc.prctl({SET_DUMPABLE}, 1)")

    def mount_aged(self, name):
        """Mounts a copy of the directory `files` over it, in which that entry's ctime is years old."""
        if not shutil.which("debugfs"):
            self.skipTest("needs debugfs")
        subprocess.run(["mkfs.ext4", "-q", "-I256", "-d", "files", "image", "8M"], check=True, capture_output=True)
        for change in "ctime 20200101", "ctime_extra 4000":
            subprocess.run(["debugfs", "-w", "-R", f"sif {name} {change}", "image"], check=True, capture_output=True)
        mount_image(self, "image", self.root / "files")

    def old_file(self, mode):
        path = self.root / "files/old"
        path.write_bytes(b"A" * 4096)
        path.chmod(mode)
        self.mount_aged("old")
        return path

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

    def test_names_below_a_directory_that_can_only_be_searched(self):
        os.makedirs("files/homes/user")
        os.chmod("files/homes", 0o711)
        self.mount_aged("homes")
        Path("files/homes/user/f").write_text("text")
        os.chown("files/homes/user/f", USER, USER)
        self.guest.move("node2")
        steps = "open('files/homes/user/f').read()", "os.stat('files/homes/other').st_size", "os.listdir('files/homes')"
        self.assertEqual(self.guest.run(*steps), ["'text'", "ENOENT", "EACCES"])
        self.assertLess(waits_in(self.guest, f"[{steps[0]} for _ in range(50)]"), 25)
        os.rename("files/homes/user/f", "files/homes/other")
        self.assertEqual(self.guest.run(*steps), ["ENOENT", "4", "EACCES"])

    def test_a_guest_goes_home_to_stop_being_dumpable(self):
        guest = Worker(self.root)
        self.addCleanup(guest.close)
        guest.move("node2")
        self.assertEqual(guest.run(MAP, f"libc.prctl({SET_DUMPABLE}, 0), libc.prctl({GET_DUMPABLE})")[1], "(0, 0)")
        self.assertEqual(homed({"op": "where", "pid": guest.pid})["node"], "node1")
        self.assertIn("dumpable", forced_returns(guest.pid)[0])

    def test_a_child_that_is_not_dumpable_shares_an_offset(self):
        """Both read at once, and no byte may reach them both."""
        Path("input").write_bytes(bytes(100_000))
        self.guest.run("f = os.open('input', os.O_RDONLY); gate, counts = os.pipe(), os.pipe()",
                       "def take(): return sum(map(len, iter(lambda: os.read(f, 1), b'')))",
                       f"if os.fork() == 0:\n libc.prctl({SET_DUMPABLE}, 0); os.write(counts[1], b'0')\n"
                       " os.read(gate[0], 1); os.write(counts[1], b'%d' % take()); os._exit(0)",
                       "os.read(counts[0], 1)")
        self.guest.move("node2")
        total = "len([os.read(f, 1) for _ in range(50)]) + os.write(gate[1], b'.') - 1 + take()"
        self.assertEqual(self.guest.run(f"{total} + int(os.read(counts[0], 9))"), ["100000"])


if __name__ == "__main__":
    unittest.main()
