# SPDX-License-Identifier: Apache-2.0
"""Executes a script's steps, or passes them to its peers: its threads, its child, and a native process at home.

Steps arrive in batches, and a thread gets its step through memory, so that the test's own messages do not refresh what
the file layer has cached. Usage: python3 -m model.actor SLOTS [FD_FROM_HOME FD_TO_HOME]
"""
import errno
import itertools
import json
import os
import queue
import signal
import sys
import threading
import time
import warnings
import zlib

from model import operations, races


def attempt(step: str) -> str:
    try:
        result = eval(step, NAMES)
    except OSError as error:
        return errno.errorcode[error.errno]
    except Exception as error:
        return f"raised {error!r}"
    if isinstance(result, bytes):
        more = f"..., CRC {zlib.crc32(result):08x}" if len(result) > 8 else ""
        return f"{len(result)} bytes {result[:8].hex()}{more}"
    return str(result)


class Process:
    """One end of a pair of pipes. At most one message is under way."""

    def __init__(self, incoming: int, outgoing: int, pid: int = 0) -> None:
        self.incoming, self.outgoing, self.pid = incoming, outgoing, pid

    def put(self, message: list[str]) -> None:
        text = json.dumps(message).encode() + b"\n"
        while text:
            text = text[os.write(self.outgoing, text):]

    def get(self) -> list[str]:
        text = b""
        while not text.endswith(b"\n"):
            if not (more := os.read(self.incoming, 1 << 16)):
                sys.exit(f"a peer of process {os.getpid()} has ended")
            text += more
        return json.loads(text)

    def serve(self) -> None:
        while steps := self.get():
            if steps[0] == "unanswered":
                attempt(steps[1])
            else:
                self.put([attempt(step) for step in steps])

    def close(self) -> None:
        os.close(self.incoming)
        os.close(self.outgoing)

    def join(self) -> int:
        self.close()
        return os.waitpid(self.pid, 0)[1]


class Thread(threading.Thread):
    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.steps, self.results = queue.SimpleQueue(), queue.SimpleQueue()
        self.put, self.get = self.steps.put, self.results.get
        self.start()

    def run(self) -> None:
        while steps := self.steps.get():
            self.results.put([attempt(step) for step in steps])


peers: dict[str, Process | Thread] = {}
# The names differ after an exec too.
new_names = (f"scratch/{number}" for number in itertools.count(time.monotonic_ns()))


def fork() -> Process:
    # Python 3.12 warns of a fork beside threads on stderr, where the test expects nothing.
    warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
    down, up = os.pipe(), os.pipe()
    pid = os.fork()
    parents, childs = Process(up[0], down[1], pid), Process(down[0], up[1])
    (childs if pid else parents).close()
    if not pid:
        try:
            childs.serve()
        finally:
            os._exit(0)
    return parents


def peer(name: str) -> Process | Thread:
    if name not in peers:
        peers[name] = fork() if name == "child" else Thread()
    return peers[name]


def on(name: str, step: str) -> str:
    peer(name).put([step])
    return peer(name).get()[0]


def end(name: str) -> int | None:
    peer(name).put([])
    return peers.pop(name).join()


def child_pid() -> int:
    return peers["child"].pid if "child" in peers else 0


def leave_result(step: str, link: str, waiter: int) -> None:
    os.symlink(attempt(step), link)
    if waiter:
        os.kill(waiter, signal.SIGUSR1)


def told_by(way: str, step: str) -> str:
    """Has a step executed at home, and learns of its end only by a "signal" or by a "marker" in the file system."""
    link = next(new_names)
    peer("home").put(["unanswered", f"leave_result({step!r}, {link!r}, {os.getpid() if way == 'signal' else 0})"])
    if way == "signal":
        signal.sigwait([signal.SIGUSR1])
    else:
        while not os.path.lexists(link):
            time.sleep(0.0003)
    return os.readlink(link)


def stat_as_at_home(path: str) -> str:
    """Inodes and times differ between two runs, so they are compared with what home sees in this one."""
    step = f"exact_stat({path!r})"
    here, there = attempt(step), on("home", step)
    return "the same" if here == there else f"{here}, but at home {there}"


def seen_through_mapping(path: str, value: int) -> bytes:
    before = operations.load(path)
    on("home", f"store({path!r}, {value})")
    after = operations.load(path)
    operations.unmap(path)
    return before + after


def new_place(*names: str) -> str:
    """Also starts the peers, because a fork in the midst of a race would inherit descriptors by chance."""
    for name in names:
        if name not in ("main", ""):
            peer(name)
    place = next(new_names)
    on("home", f"races.prepare({place!r})")
    return place


def race(writer: str, reader: str, data: str, flag: str, pause_ms: float, reopens: str) -> list[str]:
    place = new_place(writer, reader)
    steps = {writer: f"races.publish{place, data, flag, pause_ms}",
             reader: f"races.observe{place, data, flag, reopens}"}
    others = [name for name in steps if name != "main"]
    for name in others:
        peer(name).put([steps[name]])
    return ([attempt(steps["main"])] if "main" in steps else []) + [peer(name).get()[0] for name in others]


def stream(reader: str, flooder: str = "", reopens: bool = False) -> list[str]:
    place = new_place(reader, flooder)
    peer(reader).put([f"races.collect{place, reopens}"])
    with operations.opened(f"{place}/fifo", os.O_WRONLY) as number:
        if flooder:
            peer(flooder).put([f"races.flood({place!r})"])
        races.send(number, races.lines(), 0.4)
        results = peer(flooder).get() if flooder else []
        os.mkdir(f"{place}/over")
        return peer(reader).get() + results


def execute() -> None:
    """The new program's greeting is the answer to this step."""
    if "child" in peers:
        end("child")
    inherited = {slot: number for slot, number in operations.slots.items() if os.get_inheritable(number)}
    os.execv(sys.executable, [sys.executable, "-BSm", "model.actor", json.dumps(inherited), *sys.argv[2:]])


NAMES = vars(operations) | globals()

if __name__ == "__main__":
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    operations.slots.update(json.loads(sys.argv[1]))
    driver = Process(0, 1)
    if sys.argv[2:]:
        peers["home"] = Process(*map(int, sys.argv[2:]))
        driver.put(["started"])
    driver.serve()
