# SPDX-License-Identifier: Apache-2.0
"""Home opens a file later than its guest, and must get the same one although names change meanwhile."""
import errno
import os
import subprocess
import unittest
from pathlib import Path

from test_space import OwnDisk

EXCHANGE = "ctypes.CDLL(None).renameat2(-100, b'live', -100, b'other', 2)"
# The guest computes while its open is held back, so that a change meets many of them.
LINGER = "def linger(seconds):\n end = time.monotonic() + seconds\n while time.monotonic() < end: pass"
OPEN_AND_LINGER = ("def open_and_linger(path):\n while True:\n  try: fd = os.open(path, os.O_RDONLY)\n"
                   "  except FileNotFoundError: continue\n  linger(0.012); return fd")


class Reopens(OwnDisk):
    def append_beside_exchanges(self, *steps):
        """Returns how much reaches the guest's own tree and the other one. The steps define `opened`."""
        for top in "live", "other":
            os.makedirs(f"{top}/work/sub/deep")
            Path(f"{top}/work/sub/deep/log").touch()
        logs = [self.enterContext(open(f"{top}/work/sub/deep/log")) for top in ("live", "other")]
        self.away.run(LINGER, *steps,
                      "def append():\n d = opened(); linger(0.005)\n"
                      " try: log = os.open('log', os.O_WRONLY | os.O_APPEND, dir_fd=d)\n"
                      " except NotADirectoryError: return\n finally: os.close(d)\n os.write(log, b'.'); os.close(log)")
        self.native.send(f"while True: {EXCHANGE}; time.sleep(0.02)")
        self.assertEqual(self.away.run("len({append() or os.getcwd() for _ in range(100)})"), ["2"])
        return [len(log.read()) for log in logs]

    def test_below_the_working_directory(self):
        steps = "os.chdir('live/work')", "def opened(): return os.open('sub/deep', os.O_DIRECTORY)"
        self.assertEqual(self.append_beside_exchanges(*steps), [100, 0])

    def test_below_descriptors_that_are_closed_at_once(self):
        steps = ("work = os.open('live/work', os.O_DIRECTORY); os.fsync(work); os.chdir('other')",
                 "def below(start, name): fd = os.open(name, os.O_DIRECTORY, dir_fd=start); os.close(start); return fd",
                 "def opened(): return below(below(os.dup(work), 'sub'), 'deep')")
        self.assertEqual(self.append_beside_exchanges(*steps), [100, 0])

    def results_beside(self, change, use):
        """Returns what the guest makes of its descriptors of d/f, and how many were copies."""
        self.away.run(LINGER, OPEN_AND_LINGER, "import fcntl; copies = 0",
                      "def attempt():\n global copies\n fd = open_and_linger('d/f')\n"
                      f" try: return {use}\n except OSError as error: return error.errno\n"
                      " finally: copies += 'memfd' in os.readlink(f'/proc/self/fd/{fd}'); os.close(fd)")
        self.native.send(f"while True: {change}; time.sleep(0.03)")
        results, copies = self.away.run("sorted({attempt() for _ in range(100)})", "copies")
        return results, int(copies)

    def test_a_lock_that_another_holds_is_not_granted_after_a_rename(self):
        self.native.run("import fcntl; held = open('d/f'); fcntl.flock(held, fcntl.LOCK_EX); names = ['d/f', 'd/g']")
        results, copies = self.results_beside("os.rename(*names); names.reverse()",
                                              "fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB) or 0")
        self.assertEqual(results, f"[{errno.EWOULDBLOCK}]")
        self.assertLessEqual(copies, 1)

    def test_the_first_lock_in_a_directory_is_not_granted_on_a_copy(self):
        for number in range(40):
            os.mkdir(f"queue{number}")
            (Path.mkdir if number % 2 else Path.touch)(Path(f"queue{number}/f"))
        self.native.run("import fcntl; held = [os.open(f'queue{n}/f', os.O_RDONLY) for n in range(40)]",
                        "names = ['f', 'g']",
                        "for each in held: fcntl.flock(each, fcntl.LOCK_EX)")
        self.native.send("while True:\n for n in range(40): os.rename(*(f'queue{n}/{name}' for name in names))\n"
                         " names.reverse(); time.sleep(0.01)")
        self.away.run(LINGER, OPEN_AND_LINGER, "import fcntl",
                      "def claim(path):\n fd = open_and_linger(path)\n"
                      " try: return fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB) or 1\n"
                      " except BlockingIOError: return 0")
        self.assertEqual(self.away.run("sum(claim(f'queue{n}/f') for n in range(40))"), ["0"])

    def test_a_replaced_file_keeps_its_mode_and_time(self):
        replace = "os.close(os.open('d/t', os.O_CREAT, 0o600)); os.utime('d/t', (7, 7)); os.rename('d/t', 'd/f')"
        self.native.run(replace)
        results, copies = self.results_beside(replace, "os.fsync(fd) or ((s := os.fstat(fd)).st_mode, s[8])")
        self.assertEqual(results, f"[({0o100600}, 7)]")
        self.assertLessEqual(copies, 1)

    def assert_no_file_is_mixed(self, path):
        """The call behind the close has home let go of the inode."""
        self.away.run(LINGER, f"def halves():\n fd = os.open({path!r}, os.O_RDONLY); first = os.read(fd, 1)\n"
                              " linger(0.012); os.fsync(fd); second = os.read(fd, 1); os.close(fd)\n"
                              " os.access('.', os.W_OK); return first + second",
                      "def attempt():\n try: return halves()\n except FileNotFoundError: return b''")
        self.assertEqual(self.away.run("sorted(each for each in {attempt() for _ in range(60)} if len(each) == 2)"),
                         ["[b'AA', b'BB']"])

    def test_an_inode_is_used_again_without_a_time_of_birth(self):
        self.mount(["mkfs.ext4", "-I128", "-N64", "-J", "size=4"], "loop")
        Path("disk/f").write_text("AA")
        self.native.send("for text in ['BB', 'AA'] * 9999:\n"
                         " os.unlink('disk/f'); open('disk/f', 'w').write(text); time.sleep(0.03)")
        self.assert_no_file_is_mixed("disk/f")

    def test_a_subvolume_is_exchanged_with_its_snapshot(self):
        self.mount(["mkfs.btrfs"], "loop")
        subprocess.run(["btrfs", "-q", "subvolume", "create", "disk/live"], check=True)
        Path("disk/live/f").write_text("AA")
        subprocess.run(["btrfs", "-q", "subvolume", "snapshot", "disk/live", "disk/other"], check=True)
        Path("disk/other/f").write_text("BB")
        self.native.send("os.chdir('disk')", f"while True: {EXCHANGE}; time.sleep(0.03)")
        self.assert_no_file_is_mixed("disk/live/f")


if __name__ == "__main__":
    unittest.main()
