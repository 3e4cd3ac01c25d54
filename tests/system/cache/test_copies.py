# SPDX-License-Identifier: Apache-2.0
"""Copies from file to file, and the flags of the files that programs write to."""
import fcntl
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from workers import Case, waits_in

COPIES = ["os.copy_file_range(source, target, {count}, {at})", "os.sendfile(target, source, {at}, {count})"]
CLONE = "fcntl.ioctl(target, 0x40049409, source)"
STATE = ["os.lseek(source, 0, 1)", "os.lseek(target, 0, 1)", "cat(name)"]


class Copies(Case):
    def setUp(self):
        super().setUp()
        self.once("name = f'out{os.getpid()}'", "cat('d/f')",
                  "def pair(path='d/f', flags=os.O_WRONLY):\n global source, target\n"
                  " target = os.open(name, flags | os.O_CREAT | os.O_TRUNC); source = os.open(path, 0)")

    def test_counts_and_offsets(self):
        for size in (0, 5, 70_000, 200_000):
            Path("in").write_bytes(os.urandom(size))
            for copy in COPIES:
                for count, at in ((3, None), (0, None), (1 << 62, None), (2**63 - 1, 1), (66_000, 2), (9, 9), (9, -1)):
                    step = copy.format(count=count, at=at)
                    self.once("pair('in')", "os.write(target, b'head')", step, step, *STATE)

    def test_moves_do_not_cut_one_short(self):
        size = 48 << 20
        # A move is refused as busy while a truncation waits for the disk, so these files are in memory.
        for name in "in", f"out{self.away.pid}":
            fd = os.memfd_create(name)
            self.addCleanup(os.close, fd)
            os.symlink(f"/proc/{os.getpid()}/fd/{fd}", name)
        Path("in").write_bytes(os.urandom(size))
        self.away.run("libc = ctypes.CDLL(None)",
                      "def at_offsets():\n a, b = ctypes.c_long(), ctypes.c_long()\n"
                      f" done = libc.copy_file_range(source, ctypes.byref(a), target, ctypes.byref(b), {size}, 0)\n"
                      " return done, a, b",
                      "def results(copy):\n while not os.path.exists('over'):\n"
                      "  pair('in'); yield repr((copy(), os.lseek(source, 0, 1), os.fstat(target).st_size))\n"
                      "  os.close(source), os.close(target)")
        steps = [each.format(count=size, at=None) for each in COPIES] + ["at_offsets()"]
        for step in steps:
            self.away.send(f"len(set(results(lambda: {step})))", "cat(name) == cat('in')")
            for node in ["home", "node3", "node2"] * 3:
                self.away.move(node)
            Path("over").touch()
            self.assertEqual(self.away.receive(), ["1", "True"], step)
            Path("over").unlink()

    def test_an_offset_in_memory_moves(self):
        self.once("libc = ctypes.CDLL(None, use_errno=True)", "at = ctypes.c_long(1)", "pair()",
                  "libc.sendfile(target, source, ctypes.byref(at), 2), at",
                  "libc.copy_file_range(source, ctypes.byref(at), target, None, 9, 0), at",
                  "libc.copy_file_range(source, None, target, ctypes.byref(at), 2, 0), at",
                  "libc.copy_file_range(source, None, target, None, 2, 1), ctypes.get_errno()", *STATE)

    def test_what_the_kernel_refuses(self):
        directory = tempfile.TemporaryDirectory(dir="/dev/shm")
        self.addCleanup(directory.cleanup)
        other = f"{directory.name}/f"
        Path(other).write_text("other")
        for step in (*(copy.format(count=9, at=None) for copy in COPIES), CLONE):
            for arguments in ("", "flags=os.O_RDONLY", "flags=os.O_WRONLY | os.O_APPEND", "'d'", "name", repr(other)):
                self.same(f"pair({arguments})", step, *STATE)
            self.once("pair()", "fcntl.fcntl(target, fcntl.F_SETFL, os.O_APPEND)", step, *STATE)

    def test_a_copy_goes_on_after_a_change_and_a_move(self):
        step = "os.sendfile(target, source, None, 2)"
        self.once("pair()", step)
        Path("d/f").write_text("the second")
        self.once(step)
        self.away.move("home")
        self.once(step, *STATE)

    def test_small_files_take_no_wait(self):
        if subprocess.check_output(["stat", "-fc", "%T", "."], text=True).strip() not in ("ext2/ext3", "tmpfs"):
            self.skipTest("this file system may share blocks, or gives no credit")
        for copy in COPIES:
            loop = f"for _ in range(50):\n source = os.open('d/f', 0)\n while {copy.format(count=99, at=None)}: pass"
            self.away.run("pair()")
            self.assertLess(waits_in(self.away, loop), 20)
            self.assertEqual(Path(f"out{self.away.pid}").read_text(), "first" * 50)


class OutputFlags(Case):
    def test_xz_makes_its_output_nonblocking_for_each_file(self):
        worker = self.worker()
        worker.run("fd = os.open('out', os.O_WRONLY | os.O_CREAT)", "other = os.dup(fd)",
                   "def turn(flag):\n fcntl.fcntl(fd, fcntl.F_SETFL, flag); os.fstat(fd)\n"
                   " assert fcntl.fcntl(other, fcntl.F_GETFL) & os.O_NONBLOCK == flag")
        worker.move("node2")
        self.assertLess(waits_in(worker, "for _ in range(50): turn(0), turn(os.O_NONBLOCK)", call="fcntl"), 40)
        worker.move("home")
        self.assertEqual(worker.run("os.get_blocking(fd)"), ["False"])

    def test_another_process_sets_append(self):
        with open("out", "wb") as file:
            worker = self.worker(pass_fds=[file.fileno()])
            worker.move("node2")
            step = f"os.sendfile({file.fileno()}, os.open('d/f', 0), None, 9)"
            self.assertEqual(worker.run(step, step, step), ["5"] * 3)
            fcntl.fcntl(file, fcntl.F_SETFL, os.O_APPEND)
            self.assertEqual(worker.run(step), ["EINVAL"])


if __name__ == "__main__":
    unittest.main()
