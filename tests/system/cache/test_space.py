# SPDX-License-Identifier: Apache-2.0
"""No write that fails for lack of space goes unreported. Each test has a file system of its own, on a loop device."""
import errno
import fcntl
import os
import shutil
import subprocess
import unittest
from pathlib import Path

from workers import Case, mount_image, waits_in

OWNER = 54321  # XFS applies this owner's quota to root's writes too.


class OwnDisk(Case):
    def mount(self, mkfs: list[str], options: str) -> None:
        """The image is sparse, and so large that lack of room is no reason to wait for a write."""
        if os.getuid() != 0 or not shutil.which(mkfs[0]):
            self.skipTest(f"needs root and {mkfs[0]}")
        with open("image", "wb") as image:
            image.truncate(4 << 30)
        subprocess.run([*mkfs, "-q", "image"], check=True)
        os.mkdir("disk")
        mount_image(self, "image", self.root / "disk", options)

    def fill(self, path: str) -> None:
        with open(path, "ab", buffering=0) as file:
            size = 1 << 30
            while size >= 4096:
                try:
                    os.posix_fallocate(file.fileno(), os.path.getsize(path), size)
                except OSError as error:
                    self.assertIn(error.errno, (errno.ENOSPC, errno.EDQUOT))
                    size //= 2


class Quotas(OwnDisk):
    def assert_writes_fail(self, kind: str, error: str) -> None:
        self.mount(["mkfs.xfs"], f"loop,{kind}quota")
        os.mkdir("disk/d")
        commands = [f"project -s -p {self.root}/disk/d {OWNER}"] if kind == "p" else []
        for command in [*commands, f"limit -{kind} bhard=1m {OWNER}"]:
            subprocess.run(["xfs_quota", "-x", "-c", command, self.root / "disk"], check=True, capture_output=True)
        for path in ("disk/d/filler", "disk/d/empty", "disk/d/begun"):
            Path(path).touch()
            os.chown(path, OWNER, OWNER)
        self.once("begun = os.open('disk/d/begun', os.O_WRONLY)", *["os.write(begun, b'text')"] * 3, "os.fsync(begun)")
        self.fill("disk/d/filler")
        # The failure must come at the same call as natively.
        self.assertEqual(self.once("f = os.open('disk/d/empty', os.O_WRONLY | os.O_CREAT | os.O_TRUNC)",
                                   "os.write(f, bytes(65536))", "os.close(f)"), ["None", error, "None"])
        self.assertEqual(self.once("os.lseek(begun, 1 << 20, 0)", *["os.write(begun, bytes(65536))"] * 3,
                                   "os.close(begun)")[1:4], [error] * 3)

    def test_of_a_user(self) -> None:
        self.assert_writes_fail("u", "EDQUOT")

    def test_of_a_group(self) -> None:
        self.assert_writes_fail("g", "EDQUOT")

    def test_of_a_project(self) -> None:
        self.assert_writes_fail("p", "ENOSPC")

    def test_each_byte_takes_an_extent(self) -> None:
        self.mount(["mkfs.xfs"], "loop")
        subprocess.run(["xfs_io", "-c", "extsize 16m", "disk"], check=True)
        self.assertEqual(self.away.run("f = os.open('disk/f', os.O_WRONLY | os.O_CREAT)",
                                       "for n in range(1000): os.pwrite(f, b'x', n << 24)", "os.close(f)", "n")[1:],
                         ["ENOSPC", "None", str((os.path.getsize("disk/f") >> 24) + 1)])


class OwnUse(OwnDisk):
    """The guest itself fills the disk, so its writes must fail where they do natively."""

    def setUp(self) -> None:
        super().setUp()
        self.mount(["mkfs.ext4", "-m0", "-N64", "-O", "^has_journal"], "loop")
        self.away.run("out, other = [os.open(f'disk/{each}', os.O_WRONLY | os.O_CREAT) for each in 'ab']",
                      *["os.write(out, bytes(4096))"] * 4, "disk = os.statvfs('disk')")

    def test_after_an_allocation(self) -> None:
        self.assertEqual(self.away.run("os.posix_fallocate(other, 0, (disk.f_bavail - 100) * disk.f_bsize)",
                                       "os.write(out, bytes(1 << 20)) < 1 << 20"), ["None", "True"])

    def test_after_an_allocation_in_the_same_file(self) -> None:
        self.assertEqual(self.away.run("end = (disk.f_bavail - 100) * disk.f_bsize", "os.posix_fallocate(out, 0, end)",
                                       "os.pwrite(out, bytes(1 << 20), end) < 1 << 20"), ["None", "None", "True"])

    def mount_small(self, size: str) -> None:
        os.mkdir("small")
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", "small"], check=True)
        self.addCleanup(subprocess.run, ["umount", "--lazy", self.root / "small"], check=True)

    def assert_counts_against_credit(self, step: str) -> None:
        """The step writes 65 MiB to `big`, after which only the reserve of 256 MiB is left."""
        self.mount_small("320m")
        self.away.run("log, big = [os.open(f'small/{each}', os.O_WRONLY | os.O_CREAT) for each in 'ab']",
                      "os.write(log, b'start')")
        self.assertEqual(self.away.run(step, "os.fstat(big).st_size >> 20")[1], "65")
        self.assertGreaterEqual(waits_in(self.away, "for _ in range(50): os.pwrite(log, b'x', 0)", call="pwrite64"), 50)

    def test_after_a_write_that_travels_in_pieces(self) -> None:
        self.assert_counts_against_credit("os.write(big, bytes(65 << 20))")

    def test_after_splices(self) -> None:
        with subprocess.Popen(["head", "-c", "65M", "/dev/zero"], stdout=subprocess.PIPE) as source:
            fcntl.fcntl(source.stdout, fcntl.F_SETPIPE_SZ, 1 << 20)
            self.away.run(f"pipe = os.open('/proc/{os.getpid()}/fd/{source.stdout.fileno()}', 0)")
            self.assert_counts_against_credit("while os.splice(pipe, big, 1 << 20): pass")

    def test_with_one_byte_in_each_page(self) -> None:
        """No write is posted once only the reserve of 256 MiB is left."""
        self.mount_small("260m")
        self.away.run("f = os.open('small/f', os.O_WRONLY | os.O_CREAT)",
                      "for n in range(1500): os.pwrite(f, b'x', 4096 * n)")
        self.assertGreaterEqual(waits_in(self.away, "for _ in range(50): os.pwrite(f, b'x', 0)", call="pwrite64"), 50)

    def test_after_an_error_of_another_file(self) -> None:
        self.assertEqual(self.away.run("os.posix_fallocate(other, 0, 8 << 30)", "os.write(out, bytes(65536))"),
                         ["ENOSPC"] * 2)


class LateErrors(OwnDisk):
    """Another process fills the disk after a guest's first writes have found plenty of room."""

    def assert_reported(self, last_step: str, moves_to: str = "", may_use_stderr: bool = True) -> None:
        self.mount(["mkfs.ext4", "-m0", "-N64", "-O", "^has_journal"], "loop")
        with open("stderr", "w") as stderr:
            guest = self.worker(stderr=stderr)
        guest.move("node2")
        guest.run("out = os.open('disk/out', os.O_WRONLY | os.O_CREAT)", *["os.write(out, bytes(4096))"] * 4)
        self.fill("disk/filler")
        write = f"if os.write(out, bytes(65536)) < 65536: os._exit({errno.ENOSPC})"
        steps = [f"try:\n {step}\nexcept OSError as error: os._exit(error.errno)" for step in (write, last_step)]
        if moves_to:
            guest.send(steps.pop(0))
            if guest.process.stdout.readline():
                guest.move(moves_to)
                guest.send(*steps, "os._exit(0)")
        else:
            guest.send(*steps, "os._exit(0)")
        status = guest.process.wait(30)
        self.assertLess(os.path.getsize("disk/out"), 4 * 4096 + 65536, "the disk was not full")
        if not may_use_stderr:
            self.assertEqual(status, errno.ENOSPC)
        elif status != errno.ENOSPC:
            self.assertIn(os.strerror(errno.ENOSPC), Path("stderr").read_text(), f"it has ended with status {status}")

    def test_before_fsync_returns(self) -> None:
        self.assert_reported("os.fsync(out)", may_use_stderr=False)

    def test_by_close_although_a_write_has_been_repeated(self) -> None:
        """The program would take an earlier write's error for that of the present one."""
        self.mount(["mkfs.ext4", "-m0", "-N64", "-O", "^has_journal"], "loop")
        self.away.run("out, other = [os.open(f'disk/{each}', os.O_WRONLY | os.O_CREAT) for each in 'ab']",
                      *["os.write(out, bytes(4096))", "os.write(other, bytes(4096))"] * 4)
        self.fill("disk/filler")
        if self.away.run("os.write(out, bytes(65536))") != ["65536"]:
            self.skipTest("writes to this file system are not posted")
        # Replies travel on other links than failures, and may overtake them. A close waits for all earlier batches.
        self.assertEqual(self.away.run("os.pwrite(other, b'x', 0)", "os.close(other)"), ["1", "None"])
        self.assertEqual(self.away.run("os.write(out, bytes(65536))"), ["ENOSPC"])
        os.unlink("disk/filler")
        self.assertEqual(self.away.run("os.write(out, bytes(65536))", "os.close(out)"), ["65536", "ENOSPC"])

    def test_a_refused_change_of_mode_fails_no_write(self) -> None:
        self.mount(["mkfs.ext4", "-m0", "-N64", "-O", "^has_journal"], "loop")
        self.away.run(*[f"{each} = os.open('disk/{each}', os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND)"
                        for each in ("out", "other")])
        subprocess.run(["chattr", "+a", "disk/out"], check=True)
        results = self.away.run("os.fchmod(out, 0o600)", "os.write(other, b'x')", "os.close(other)",
                                "os.write(out, b'x')", "os.close(out)")
        self.assertEqual((results.count("EPERM"), results[3], Path("disk/out").read_text()), (1, "1", "x"))

    def test_when_the_file_is_closed(self) -> None:
        self.assert_reported("os.close(out)")

    def test_when_its_descriptor_is_replaced(self) -> None:
        self.assert_reported("os.dup2(0, out)")

    def test_when_the_program_exits(self) -> None:
        self.assert_reported("pass")

    def test_when_the_program_executes_another(self) -> None:
        self.assert_reported("os.execv('/bin/true', ['true'])")

    def test_when_the_program_moves_on(self) -> None:
        self.assert_reported("os.close(out)", moves_to="node3")

    def test_when_the_program_goes_home(self) -> None:
        self.assert_reported("os.close(out)", moves_to="home")


if __name__ == "__main__":
    unittest.main()
