# SPDX-License-Identifier: Apache-2.0
"""What the nodes of a lab do with their CPU time. All of it is read from the kernel, and none from homed."""
import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from everyday_costs import process_cpu_s
from lab import Failed, Lab

CPUACCT = Path("/sys/fs/cgroup/cpuacct")


def pids_in(group: Path) -> list[int]:
    pids: list[int] = []
    for folder, _, _ in os.walk(group):
        with suppress(OSError):
            pids += map(int, Path(folder, "cgroup.procs").read_text().split())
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
    if (group / "cpuacct.usage").exists():
        return int((group / "cpuacct.usage").read_text()) / 1e9
    return int((group / "cpu.stat").read_text().split()[1]) / 1e6


def machine_cpu_s() -> float:
    user, nice, system, _, _, *rest = map(int, Path("/proc/stat").read_text().split()[1:9])
    return (user + nice + system + sum(rest)) / os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True)
class Process:
    node: int
    name: str
    is_runnable: bool
    pids: list[int]  # A guest has several, of which the last is its deputy's.
    cpu_s: float

    def is_omig(self) -> bool:
        return self.name.startswith(("homed", "omig", "omctl"))


def processes_in(groups: list[Path]) -> Iterator[Process]:
    for node, group in enumerate(groups):
        for pid in pids_in(group):
            with suppress(OSError, KeyError):
                status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
                threads = (path.read_text().rpartition(") ")[2] for path in Path(f"/proc/{pid}/task").glob("*/stat"))
                is_runnable = "running" in status["State"] or (
                    int(status["Threads"]) > 1 and node == 0 and any(stat.startswith("R") for stat in threads))
                pids = list(map(int, status["NSpid"].split()))
                yield Process(node, status["Name"].strip(), is_runnable, pids, process_cpu_s(pid))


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
