# SPDX-License-Identifier: Apache-2.0
"""Runs a script twice, in two copies of a tree: without omig, which is the model, and as a guest."""
import contextlib
import fcntl
import json
import os
import select
import signal
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from model.operations import data
from workers import forced_returns, homed, until

LIMIT_S = 60  # This only keeps a batch that hangs from hanging the test.
SHOWN_STEPS = 15
# Scripts change anything under t/. The other files keep their names, and `shared` also its size.
FILES = {"t/f": 30, "t/g": 70_000, "t/d/f": 5000, "t/big": 2_500_000, "inherited": 300_000, "shared": 100}
FULL_DIRECTORIES = ("full0", "full1", "full2")
# A guest may come home for these steps (docs/reference/limits.md). They get a batch of their own, and then it leaves.
MAY_GO_HOME = ("execute(", "seen_through_mapping(")
MAPS_TOO_OFTEN = "it maps and unmaps files faster"  # The only other reason that is accepted.


@dataclass(frozen=True)
class Move:
    node: str
    who: str = "main"
    overlaps: bool = False  # It begins while the steps before it are still running.


Script = list[str | Move]


@dataclass
class Difference(Exception):
    first: int  # The step at fault is one from `first` to `last`.
    last: int
    expected: str
    actual: str
    has_hung: bool = False

    def report(self, script: Script) -> str:
        shown = range(max(0, min(self.first, self.last + 1 - SHOWN_STEPS)), self.last + 1)
        lines = [f"{'>' if index >= self.first else ' '}{index:4} {script[index]}" for index in shown]
        return "\n".join([f"expected: {self.expected}", f"actual:   {self.actual}", *lines])


def mount(stack: contextlib.ExitStack, kind: str, place: Path, options: str = "rw") -> bool:
    if subprocess.run(["mount", "-t", kind, "-o", options, "none", place], stderr=subprocess.DEVNULL).returncode:
        return False
    stack.callback(subprocess.run, ["umount", "--lazy", place], check=True)
    return True


def make_tree(stack: contextlib.ExitStack, file_system: str) -> Path | None:
    """Returns None if that file system cannot be mounted. "plain" is that of the temporary directory."""
    base = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="omig-model-")))
    if file_system != "plain" and not mount(stack, "tmpfs" if file_system == "overlay" else file_system, base):
        return None
    root = base / "root"
    root.mkdir()
    if file_system == "overlay":
        # Directories that are in both layers are read in another way than the rest.
        for name in ("upper", "work", *(f"lower/{name}" for name in FULL_DIRECTORIES)):
            (base / name).mkdir(parents=True)
        if not mount(stack, "overlay", root, f"lowerdir={base}/lower,upperdir={base}/upper,workdir={base}/work"):
            return None
    entries = {f"{directory}/{number}": 0 for directory in FULL_DIRECTORIES for number in range(30)}
    for tag, (name, size) in enumerate((FILES | entries).items()):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(data(40 * tag, size))
    (root / "scratch").mkdir()
    os.mkfifo(root / "fifo")
    return root


def can_mount(file_system: str) -> bool:
    with contextlib.ExitStack() as stack:
        return make_tree(stack, file_system) is not None


class World:
    """An actor and its peer at home. They share the offsets of an input in slot i and an output in slot j."""

    def __init__(self, stack: contextlib.ExitStack, file_system: str, is_guest: bool) -> None:
        self.stack, self.root = stack, make_tree(stack, file_system)
        assert self.root, f"cannot mount {file_system}"
        # With several arenas, glibc opens a file in /proc as a thread ends, which takes a descriptor number by chance.
        self.environment = os.environ | {"PYTHONPATH": str(Path(__file__).resolve().parents[1]),
                                         "MODEL_LOCKED_BYTE": str(2 * os.getpid() + is_guest), "MALLOC_ARENA_MAX": "1"}
        self.errors = stack.enter_context(tempfile.TemporaryFile("a+"))
        opened = [os.open(self.root / "inherited", os.O_RDONLY), os.open(self.root / "t/g", os.O_WRONLY),
                  *os.pipe(), *os.pipe()]
        # Both worlds must begin with the same numbers in use.
        numbers = [fcntl.fcntl(number, fcntl.F_DUPFD_CLOEXEC, 40) for number in opened]
        source, sink, steps_out, steps_in, results_out, results_in = numbers
        slots = json.dumps({"i": source, "j": sink})
        self.start([slots], False, stdin=steps_out, stdout=results_in, pass_fds=[source, sink])
        self.actor = self.start([slots, str(results_out), str(steps_in)], is_guest, stdin=subprocess.PIPE,
                                stdout=subprocess.PIPE, pass_fds=[source, sink, results_out, steps_in])
        for number in opened + numbers:
            os.close(number)

    def start(self, arguments: list[str], is_preloaded: bool, **options: object) -> subprocess.Popen[bytes]:
        environment = self.environment | ({} if is_preloaded else {"LD_PRELOAD": ""})
        process = subprocess.Popen([sys.executable, "-BSm", "model.actor", *arguments], cwd=self.root, env=environment,
                                   stderr=self.errors, start_new_session=True, **options)
        self.stack.enter_context(process)
        self.stack.callback(os.killpg, process.pid, signal.SIGKILL)
        return process

    def send(self, steps: list[str]) -> None:
        with contextlib.suppress(BrokenPipeError):  # `receive` reports that.
            os.write(self.actor.stdin.fileno(), json.dumps(steps).encode() + b"\n")

    def receive(self) -> list[str]:
        if not select.select([self.actor.stdout], [], [], LIMIT_S)[0]:
            raise TimeoutError(f"no answer in {LIMIT_S} s {self.stderr()}")
        if not (line := self.actor.stdout.readline()):
            end = os.waitid(os.P_PID, self.actor.pid, os.WEXITED | os.WNOWAIT)
            raise EOFError(f"it has ended with status or signal {end.si_status} {self.stderr()}")
        return json.loads(line)

    def stderr(self) -> str:
        self.errors.seek(0)
        return self.errors.read()


class Comparison:
    def __init__(self, stack: contextlib.ExitStack, file_system: str) -> None:
        self.model, self.guest = World(stack, file_system, False), World(stack, file_system, True)
        self.pid = self.guest.actor.pid
        self.returns = 0
        self.model.receive()
        self.guest.receive()
        self.move(Move("node2"))

    def move(self, move: Move) -> None:
        pid = self.pid
        if move.who == "child":
            self.guest.send(["child_pid()"])
            if not (pid := int(self.guest.receive()[0])):
                return
        answer = {}

        def is_decided() -> bool:
            answer.update(homed({"op": "migrate", "pid": pid, "to": move.node}))
            return answer["ok"] or answer.get("code") != "busy"

        until(is_decided)
        if not answer["ok"]:
            raise EOFError(f"{move} has failed: {answer}")
        if pid == self.pid:
            self.node = answer["node"]

    def batch(self, first: int, steps: list[str], move: Move | None) -> None:
        last = max(first, first + len(steps) - 1)
        steps = steps or ["None"]
        self.model.send(steps)
        self.guest.send(steps)
        try:
            if move and move.overlaps:
                self.move(move)
            for index, (expected, actual) in enumerate(zip(self.expected(), self.guest.receive(), strict=True), first):
                if expected != actual:
                    raise Difference(index, index, expected, actual)
            returns = forced_returns(self.pid)[self.returns:]
            self.returns += len(returns)
            if steps[0].startswith(MAY_GO_HOME) or any(MAPS_TOO_OFTEN in reason for reason in returns):
                self.move(Move(self.node))
            if (node := homed({"op": "where", "pid": self.pid}).get("node")) != self.node:
                raise Difference(first, last, f"it is on {self.node}", f"it is on {node} {returns}")
            if errors := self.guest.stderr():
                raise Difference(first, last, "nothing on stderr", errors)
            if move and not move.overlaps:
                self.move(move)
        except (TimeoutError, EOFError) as error:
            last = first + len(steps) if move and steps != ["None"] else last
            raise Difference(first, last, "it goes on", str(error), isinstance(error, TimeoutError)) from None

    def expected(self) -> list[str]:
        try:
            results = self.model.receive()
        except (TimeoutError, EOFError) as error:
            raise AssertionError(f"the script fails without omig: {error}") from None
        faults = [result for result in results if "raised " in result]
        assert not faults, f"the script fails without omig: {faults}"
        return results

    def run(self, script: Script) -> None:
        first = 0
        for index, step in enumerate(script):
            if isinstance(step, Move):
                self.batch(first, script[first:index], step)
            elif step.startswith(MAY_GO_HOME):
                self.batch(first, script[first:index], None)
                self.batch(index, [step], None)
            elif step.startswith(("race(", "stream(")) and not isinstance((script + [""])[index + 1], Move):
                self.batch(first, script[first:index + 1], None)  # If it hangs, the report ends with this step.
            else:
                continue
            first = index + 1
        if script[first:]:
            self.batch(first, script[first:], None)


def first_difference(script: Script, file_system: str = "plain") -> Difference | None:
    with contextlib.ExitStack() as stack:
        try:
            Comparison(stack, file_system).run(script)
        except Difference as difference:
            return difference
    return None


def shrink(script: Script, file_system: str, difference: Difference, tries: int) -> tuple[Script, Difference]:
    """Removes ever smaller runs of steps, as long as the last step still fails."""
    script = script[:difference.last + 1]
    length = len(script)
    while length > 1 and tries:
        length, at = (min(length, len(script)) + 1) // 2, 0
        while at < len(script) - 1 and tries:
            tries -= 1
            shorter = script[:at] + script[min(at + length, len(script) - 1):]
            found = first_difference(shorter, file_system)
            if found and found.last == len(shorter) - 1:
                script, difference = shorter, found
            else:
                at += length
    return script, difference
