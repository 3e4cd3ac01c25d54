# SPDX-License-Identifier: Apache-2.0
"""What the nodes of a lab do with their CPU time. All of it is read from the kernel, and none from homed."""
import os
import re
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from everyday_costs import process_cpu_s
from lab import Failed, Lab

CPUACCT = Path("/sys/fs/cgroup/cpuacct")
OMIG_NAMES = ("homed", "omig", "omctl")
STATUS = re.compile(rb"Name:\t(?P<name>[^\n]+).*?\nState:\t(?P<state>.).*?\nNSpid:(?P<pids>[^\n]+)"
                    rb".*?\nThreads:\t(?P<threads>\d+)", re.DOTALL)


def read_kernel_file(path: str) -> bytes:
    """The sampler competes with the nodes for the machine's cores, and file objects would multiply its CPU time."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return b"".join(iter(lambda: os.read(descriptor, 8192), b""))
    finally:
        os.close(descriptor)


def pids_in(group: Path | str) -> list[int]:
    pids: list[int] = []
    with suppress(OSError):
        pids += map(int, read_kernel_file(f"{group}/cgroup.procs").split())
        if os.stat(group).st_nlink > 2:
            pids += (pid for entry in os.scandir(group) if entry.is_dir() for pid in pids_in(entry.path))
    return pids


def move_all(source: Path, target: Path) -> None:
    for pid in pids_in(source):
        with suppress(ProcessLookupError):
            (target / "cgroup.procs").write_text(str(pid))


def remove_group(group: Path) -> None:
    """A process that is just being born or ending stays behind for a moment."""
    for _ in range(100):
        move_all(group, CPUACCT)
        with suppress(OSError):
            return group.rmdir()
        time.sleep(0.05)
    return group.rmdir()


@contextmanager
def counting_groups(lab: Lab) -> Iterator[list[Path]]:
    """Gives a cgroup for each node that counts its CPU time. Under cgroup v1 the lab's own may not."""
    groups = []
    with ExitStack() as stack:
        for node in lab.status["nodes"]:
            if not node.get("cgroup"):
                raise Failed("the lab's nodes have no cgroups; run this as root")
            group = own = Path(node["cgroup"])
            if not (own / "cgroup.controllers").exists() and not (own / "cpuacct.usage").exists():
                group = CPUACCT / f"{own.parent.name}-{own.name}"
                group.mkdir()
                stack.callback(remove_group, group)
                move_all(own, group)
            groups.append(group)
        yield groups


def group_cpu_s(group: Path) -> float:
    with suppress(FileNotFoundError):
        return int(read_kernel_file(f"{group}/cpuacct.usage")) / 1e9
    return int(read_kernel_file(f"{group}/cpu.stat").split()[1]) / 1e6


def machine_cpu_s() -> float:
    user, nice, system, _, _, *rest = map(int, read_kernel_file("/proc/stat").split(maxsplit=9)[1:9])
    return (user + nice + system + sum(rest)) / os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True)
class Process:
    node: int
    name: str
    is_runnable: bool
    pids: list[int]  # A guest has several, of which the last is its deputy's.
    cpu_s: float

    def is_omig(self) -> bool:
        return self.name.startswith(OMIG_NAMES)


def read_process(node: int, pid: int) -> Process:
    status = STATUS.match(read_kernel_file(f"/proc/{pid}/status"))
    if not status:
        raise ProcessLookupError(pid)
    name, is_runnable = status["name"].decode(errors="replace"), status["state"] == b"R"
    if not is_runnable and int(status["threads"]) > 1 and node == 0 and not name.startswith(OMIG_NAMES):
        stats = (read_kernel_file(f"/proc/{pid}/task/{tid}/stat") for tid in os.listdir(f"/proc/{pid}/task"))
        is_runnable = any(stat.rpartition(b") ")[2].startswith(b"R") for stat in stats)
    return Process(node, name, is_runnable, list(map(int, status["pids"].split())), process_cpu_s(pid))


def processes_in(groups: list[Path]) -> Iterator[Process]:
    for node, group in enumerate(groups):
        for pid in pids_in(group):
            with suppress(OSError):
                yield read_process(node, pid)


class Usage:
    """Adds up one run. Each node has `cpus`, which is at most one CPU wherever the idle share is of interest."""

    def __init__(self, groups: list[Path], cpus: float) -> None:
        self.groups, self.cpus = groups, cpus
        self.seconds = self.cpu_s = self.omig_s = self.omig_at_home_s = self.outside_s = 0.0
        self.offered_s = self.idle_s = 0.0  # These count only while there are more programs than nodes.
        self.timeline: list[str] = []
        self.clocks = {each.pids[0]: each.cpu_s for each in processes_in(groups)}
        self.counters = self.read_counters()

    def read_counters(self) -> list[float]:
        return [time.monotonic(), machine_cpu_s(), *map(group_cpu_s, self.groups)]

    def sample(self) -> None:
        before, self.counters = self.counters, self.read_counters()
        seconds, machine_s, *nodes_s = (now - then for now, then in zip(self.counters, before))
        self.seconds += seconds
        self.cpu_s += sum(nodes_s)
        self.outside_s += machine_s - sum(nodes_s)
        processes = list(processes_in(self.groups))
        deputies = {each.pids[-1] for each in processes if len(each.pids) > 1}
        programs: list[list[str]] = [[] for _ in self.groups]
        for each in processes:
            if each.is_omig() or each.pids[0] in deputies:
                used_s = max(0.0, each.cpu_s - self.clocks.get(each.pids[0], 0))
                self.omig_s += used_s
                self.omig_at_home_s += used_s if each.node == 0 else 0
            elif each.is_runnable or each.node != 0:  # A guest that waits for its home would have been runnable there.
                programs[each.node].append(each.name[0].upper() if each.is_runnable else each.name[0].lower())
            self.clocks[each.pids[0]] = max(each.cpu_s, self.clocks.get(each.pids[0], 0))
        if sum(map(len, programs)) > len(self.groups):
            self.offered_s += seconds * self.cpus * len(self.groups)
            self.idle_s += seconds * self.cpus * len(self.groups) - sum(nodes_s)
        cells = (f"{used_s / seconds / self.cpus:5.0%} {''.join(names):9}" for used_s, names in zip(nodes_s, programs))
        self.timeline.append(f"{self.seconds:6.1f} {''.join(cells)}".rstrip())
