# SPDX-License-Identifier: Apache-2.0
"""A file that cannot be read to its end, because its loop device has become too short."""
import os
import shutil
import subprocess
import unittest
from pathlib import Path

from workers import mount_image

BLOCK, GOOD_BLOCKS, SIZE = 4096, 25, 1 << 20


def mount_bad_file(case: unittest.TestCase, directory: Path, launcher: tuple[str, ...] = ()) -> None:
    """Mounts a disk with the file `f` on that directory. The launcher runs `mount`, and the image is made here."""
    if os.getuid() != 0 or not shutil.which("debugfs"):
        case.skipTest("needs root and debugfs")
    image, files = Path("bad-image").resolve(), Path("bad-files")
    files.mkdir()
    (files / "f").write_bytes(os.urandom(SIZE))
    (files / "f").chmod(0o666)
    subprocess.run(["mkfs.ext4", "-q", "-b", str(BLOCK), "-O", "^has_journal", "-d", files, image, "16M"], check=True,
                   capture_output=True)
    first_bad = int(subprocess.check_output(["debugfs", "-R", f"bmap f {GOOD_BLOCKS}", image], stderr=subprocess.PIPE))
    mount_image(case, image, directory, "loop,noatime", launcher)
    device = subprocess.check_output(["losetup", "--noheadings", "--output", "NAME", "--associated", image], text=True)
    os.truncate(image, first_bad * BLOCK)
    subprocess.run(["losetup", "--set-capacity", device.strip()], check=True)
