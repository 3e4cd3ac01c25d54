#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""Programs that read and write files keep running and moving while their cluster is upgraded node by node.

OMIG_TEST_PREVIOUS names the build folder of the earlier release. Each program has a twin that runs natively.
"""
import os
import random
import select
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import support
from support import LIMIT_S, Lab, wait_for

PREVIOUS = Path(os.environ.get("OMIG_TEST_PREVIOUS", "")).resolve()
PROGRAM = str(Path(__file__).resolve().with_name("file_user.py"))
# It has a move from each of the three places to each other one.
TOUR = ("node3", "home", "node3", "node2", "home", "node2")


def is_of_previous_release(pid: int) -> bool:
    return f"{PREVIOUS}/" in Path(f"/proc/{pid}/maps").read_text()


class FileUser:
    def __init__(self, case: unittest.TestCase, prefix: list[str], options: list[str]) -> None:
        self.folder = Path(case.enterContext(tempfile.TemporaryDirectory(prefix="omig-upgrade-")))
        (self.folder / "input").write_bytes(random.Random(1).randbytes(1 << 20))
        self.process = subprocess.Popen([*prefix, PROGRAM, str(self.folder), *options], text=True,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        case.addCleanup(support.end, self.process)
        self.pid = self.process.pid
        case.assertEqual(self.answer(), "ready\n")

    def answer(self) -> str:
        assert self.process.stdout and select.select([self.process.stdout], [], [], LIMIT_S)[0], "the program hangs"
        return self.process.stdout.readline()

    def step(self, note: str) -> str:
        """Changes two of the program's files at home, and returns what the program then sees."""
        (self.folder / "note").write_text(note)
        with (self.folder / "log").open("a") as log:
            print(note, file=log)
        print(file=self.process.stdin, flush=True)
        return self.answer()

    def files(self) -> dict[str, int]:
        return {path.name: hash(path.read_bytes()) for path in self.folder.rglob("*")
                if path.is_file() and path.name != "busy"}

    def end(self) -> int:
        self.process.communicate(timeout=LIMIT_S)
        return self.process.returncode


@unittest.skipUnless("OMIG_TEST_PREVIOUS" in os.environ, "needs an earlier release, which tools/dev upgrade builds")
class Files(unittest.TestCase):
    def setUp(self) -> None:
        self.lab = self.enterContext(Lab(3))
        self.twins: list[tuple[FileUser, FileUser]] = []
        self.steps = 0
        script = Path(self.lab.dir) / "homed"
        script.write_text(f'#!/bin/sh\nunset OMIG_LIBEXEC\nexec "{PREVIOUS}/homed/homed" "$@"\n')
        script.chmod(0o755)
        for node in (1, 2, 3):
            self.restart(node, previous=True)

    def restart(self, node: int, previous: bool) -> None:
        self.lab.stop_homed(node)
        with mock.patch.dict(os.environ, {"OMIG_LIBEXEC": self.lab.dir} if previous else {}):
            self.lab.restart_homed(node)
        self.assertEqual(is_of_previous_release(self.lab[node].ask("ping")["pid"]), previous)

    def start_programs(self, previous: bool) -> None:
        preload = ["env", f"LD_PRELOAD={PREVIOUS}/preload/libomig.so"] if previous else []
        for options in ([], ["busy"]):
            moved = FileUser(self, self.lab.on(1, *preload), options)
            self.assertEqual(is_of_previous_release(moved.pid), previous)
            self.lab[1].omctl("migrate", moved.pid, "node2")
            self.twins.append((moved, FileUser(self, [], [])))

    def step_at(self, place: str) -> None:
        self.steps += 1
        note = f"step {self.steps} at {place}"
        for moved, native in self.twins:
            self.assertEqual(moved.step(note), native.step(note))
            self.assertEqual(moved.files(), native.files(), note)
            # A program that had come home for its files would prove nothing.
            entry = wait_for("homed to find the program", lambda: next(
                (each for each in self.lab[1].ask("ps")["processes"] if each["pid"] == moved.pid), None))
            self.assertEqual(entry["node"], "node1" if place == "home" else place, note)

    def upgrade(self, *order: int) -> None:
        self.start_programs(previous=True)
        for node in order:
            self.step_at("node2")
            self.restart(node, previous=False)
            if node == 1:
                self.start_programs(previous=False)
            self.step_at("node2")
            for place in TOUR:
                for moved, _ in self.twins:
                    self.lab[1].omctl("migrate", moved.pid, place)
                self.step_at(place)
        for moved, native in self.twins:
            self.assertEqual((moved.end(), native.end()), (0, 0))

    def test_home_is_upgraded_first(self) -> None:
        self.upgrade(1, 2, 3)

    def test_home_is_upgraded_last(self) -> None:
        self.upgrade(2, 3, 1)


if __name__ == "__main__":
    support.main()
