# SPDX-License-Identifier: Apache-2.0
"""What a program that is away costs besides its time: CPU at home, and waiting for single steps."""
import io
import subprocess
import tarfile
import tempfile
import time
from pathlib import Path

from lab import OMCTL, Lab

STEPS = 40
THREADS = "import sys, threading\nfor _ in range(int(sys.argv[1])): t = threading.Thread(); t.start(); t.join()"


def process_cpu_s(pid: int) -> float:
    """Returns 0 for a process that is gone."""
    try:
        return time.clock_gettime(~pid << 3 | 2)  # This is what clock_getcpuclockid(3) returns.
    except OSError:
        return 0


def home_cpu_s(lab: Lab) -> float:
    """Returns the CPU time of node 1's homed and of its children, among which is the mover."""
    homed = Path(lab.state_dir(1), "homed.pid").read_text().strip()
    children = Path(f"/proc/{homed}/task/{homed}/children").read_text().split()
    return sum(process_cpu_s(int(pid)) for pid in [homed, *children])


def seconds_away(lab: Lab, directory: Path, words: list[str]) -> float:
    """Returns the shorter of two runs, each in an empty directory."""
    times = []
    for _ in range(2):
        with tempfile.TemporaryDirectory(dir=directory) as empty:
            command = ["env", "-u", "LD_PRELOAD", "-C", empty, OMCTL, "run", "-n", "node2", "--", *words]
            began = time.monotonic()
            subprocess.run(lab.on_node(1, command), check=True)
            times.append(time.monotonic() - began)
    return min(times)


def archive_of(directory: Path, files: int) -> str:
    path = directory / f"{files}.tar"
    with tarfile.open(path, "w", format=tarfile.GNU_FORMAT) as archive:
        for number in range(files):
            member = tarfile.TarInfo(f"file{number}")
            member.size = 1000
            archive.addfile(member, io.BytesIO(b"x" * member.size))
    return str(path)


def seconds_per_step(lab: Lab, directory: Path) -> dict[str, float]:
    """A run of a few steps is subtracted from a longer one, which leaves out the start."""
    commands = {
        "fork, exec and wait of a shell loop (8)":
            [["sh", "-c", f"i=0; while [ $i -lt {n} ]; do /bin/true; i=$((i + 1)); done"] for n in (2, 2 + STEPS)],
        "one small file of tar x (1.5)": [["tar", "xf", archive_of(directory, n)] for n in (2, 2 + STEPS)],
        "creating and joining a thread": [["/usr/bin/python3", "-Sc", THREADS, str(n)] for n in (2, 2 + STEPS)],
    }
    return {name: (seconds_away(lab, directory, many) - seconds_away(lab, directory, few)) / STEPS
            for name, (few, many) in commands.items()}
