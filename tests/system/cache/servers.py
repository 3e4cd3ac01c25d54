# SPDX-License-Identifier: Apache-2.0
"""File servers that the nodes of a lab mount: bindfs, or with OMIG_TEST_NFS=1 the kernel's NFS server on node 3."""
import json
import os
import shutil
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

from workers import until

LAB = Path(os.environ["OMIG_DIR"]).parent
NODES = json.loads((LAB / "lab.json").read_text())["nodes"]
USES_NFS = os.environ.get("OMIG_TEST_NFS") == "1"


def on_node(number: int, *words: str | Path) -> list[str]:
    """Returns the command that runs these words on that node, but not under omig."""
    plain = ["env", "-u", "LD_PRELOAD", "-C", "/"]
    return [*plain, os.environ["OMCTL"], "lab", "exec", "--dir", str(LAB), str(number), "--", *plain, *map(str, words)]


def require_mounts(case: unittest.TestCase) -> None:
    has_all_users = int(Path("/proc/self/uid_map").read_text().split()[2]) >= 65536
    if os.getuid() != 0 or not has_all_users or not NODES[0].get("holder_pid"):
        case.skipTest("needs a lab of root's, with namespaces")
    try:
        os.close(os.open("/dev/fuse", os.O_RDWR))
    except OSError as error:
        case.skipTest(f"needs FUSE: {error}")


def common_directory(case: unittest.TestCase, parent: str = "/dev/shm" if USES_NFS else "/var/tmp") -> Path:
    """All nodes see it. A container's /dev/shm is small, and a virtual machine's overlay cannot be exported."""
    path = Path(tempfile.mkdtemp(prefix="omig-files-", dir=parent))
    case.addCleanup(shutil.rmtree, path)
    path.chmod(0o755)
    return path


def await_tick(path: Path) -> None:
    """A shared file is not cached in the first 20 ms after a change."""
    until(lambda: time.time() - path.stat().st_ctime > 0.03)


class Server:
    """What is changed in `disk` raises no event in a mount, as if another client had done it."""

    def __init__(self, case: unittest.TestCase) -> None:
        require_mounts(case)
        if not USES_NFS and not shutil.which("bindfs"):
            case.skipTest("needs bindfs")
        self.case, self.disk = case, common_directory(case)
        if USES_NFS:
            script = Path(__file__).resolve().parents[2] / "machines/nfs_server"
            subprocess.run(on_node(3, script, self.disk.parent, *(node["address"] for node in NODES)), check=True)

    def mount(self, node: int, place: Path, fuse_options: str = "rw", nfs_options: str = "rw") -> None:
        address = NODES[2]["address"]
        nfs = ["mount", "-i", "-t", "nfs4", "-o", f"vers=4.2,addr={address},nosharecache,{nfs_options}",
               f"{address}:/{self.disk.name}"]
        words = nfs if USES_NFS else ["bindfs", "-o", fuse_options, str(self.disk)]
        if subprocess.run(on_node(node, *words, place), check=USES_NFS).returncode != 0:
            self.case.skipTest("this machine cannot mount FUSE")
        self.case.addCleanup(subprocess.run, on_node(node, "umount", "--lazy", place), check=True)
