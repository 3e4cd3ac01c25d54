# SPDX-License-Identifier: Apache-2.0
"""What a mount forbids or changes holds for cached files too."""
import os
import shutil
import subprocess
import time
import unittest
from pathlib import Path

from workers import Case


class Mounts(Case):
    def mount(self, *words: str) -> None:
        if subprocess.run(["mount", *words], capture_output=True).returncode:
            self.skipTest(f"this user or machine cannot mount {words[-2]}")
        self.addCleanup(subprocess.run, ["umount", "--lazy", self.root / words[-1]], capture_output=True)

    def test_nothing_is_executed_from_a_noexec_mount(self):
        self.mount("-t", "tmpfs", "-o", "noexec", "tmpfs", "d/e")
        Path("d/e/library").write_bytes(b"code" * 2000)
        for mode in "rb", "r+b":
            for path in "d/e/library", "d/f":
                self.same(f"f = open({path!r}, {mode!r})",
                          *(f"mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, {access})[:4]" for access in (5, 1)))

    def test_a_mount_keeps_its_kind_when_its_parent_is_renamed(self):
        self.mount("-t", "proc", "proc", "d/e")
        self.same("os.listdir('d') > []")
        os.rename("d", "renamed")
        self.addCleanup(os.rename, self.root / "renamed", self.root / "d")
        self.same("os.readlink('renamed/e/self') == str(os.getpid())")

    def test_a_mount_follows_no_link_after_its_parent_is_renamed_either(self):
        os.symlink("../f", "d/e/link")
        self.mount("-o", "nosymfollow", "--bind", "d/e", "d/e")
        self.same("stat('d')")
        os.rename("d", "renamed")
        self.addCleanup(os.rename, self.root / "renamed", self.root / "d")
        self.assertEqual(self.same("cat('renamed/e/link')"), ["ELOOP"])

    def test_a_working_directory_stays_below_a_mount_of_itself(self):
        self.once("os.chdir('d')", "stat('f')")
        self.mount("--bind", "d", "d")
        self.mount("-t", "tmpfs", "tmpfs", "d/e")
        Path("d/e/above").touch()
        self.assertEqual(self.same("os.listdir('e')", "os.access('e/above', os.F_OK)"), ["[]", "False"])

    def test_a_move_takes_what_was_stored_to_a_file_on_an_overlay(self):
        """No lease shows a mapping there whose descriptor is closed, and a later store leaves the ctime alone."""
        for name in "lower", "upper", "work":
            os.mkdir(name)
        self.mount("-t", "overlay", "-o", "lowerdir=lower,upperdir=upper,workdir=work", "overlay", "d/e")
        Path("d/e/f").write_bytes(bytes(65536))
        mapping = ("libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.c_void_p; fd = os.open('d/e/f', {})",
                   "m = (ctypes.c_char * 65536).from_address(libc.mmap(None, 65536, {}, fd, None)); os.close(fd)")
        self.native.run(mapping[0].format("os.O_RDWR"), mapping[1].format("3, mmap.MAP_SHARED"))
        for version in b"1", b"2", b"3":
            self.native.run(f"m[0] = {version}")
            reader = self.worker()
            reader.run(mapping[0].format("os.O_RDONLY"), mapping[1].format("1, mmap.MAP_PRIVATE"))
            time.sleep(0.1)  # No digest of a file is remembered within a tick of its last change.
            reader.move("node2")
            self.assertEqual(reader.run("m[0]"), [repr(version)])

    @unittest.skipUnless(shutil.which("debugfs"), "needs e2fsprogs")
    def test_another_image_with_the_same_times_has_its_own_bytes(self):
        for letter in "AB":
            Path("bytes").write_text(letter * 1_000_000)
            fixed = {"env": os.environ | {"E2FSPROGS_FAKE_TIME": "1000000000"}, "check": True, "capture_output": True}
            subprocess.run(["mkfs.ext4", letter, "8M"], **fixed)
            subprocess.run(["debugfs", "-w", "-R", "write bytes f", letter], **fixed)
            self.mount("-o", "loop,ro", letter, "d/e")
            self.once("f = open('d/e/f', 'rb')", "m = mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, 1)", "m[:4]",
                      "m.close(), f.close()", "cat('d/e/f')")
            self.away.move("home")
            subprocess.run(["umount", "--lazy", "d/e"], check=True)
            self.away.move("node2")


if __name__ == "__main__":
    unittest.main()
