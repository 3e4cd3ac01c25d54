# SPDX-License-Identifier: Apache-2.0
"""Two workers (worker.py), one at home and one away, whose answers to the same steps are compared."""
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from collections import Counter
from pathlib import Path

SETTLED = os.path.realpath(os.__file__)  # It has not changed for a long time.
LATE_TICKET = "a busy file server"


def homed(request, node=None):
    place = Path(os.environ["OMIG_DIR"])
    with socket.socket(socket.AF_UNIX) as s:
        s.connect(str((place.parent / node if node else place) / "homed.sock"))
        with s.makefile("rw") as f:
            print(json.dumps(request), file=f, flush=True)
            return json.loads(f.readline())


class Total(int):
    """A number of waits that shows its calls and reasons when an assertion fails."""

    def __new__(cls, parts):
        total = super().__new__(cls, parts.total())
        total.parts = parts
        return total

    def __repr__(self):
        return f"{int(self)} {dict(self.parts.most_common(5))}"


def waits_of(worker, **wanted):
    """Waits for a late ticket count only if they are asked for, because the machine's load decides their number."""
    waits = [wait for wait in homed({"op": "why", "pid": worker.pid})["waits"]
             if wanted.items() <= wait.items() and (wait["reason"] != LATE_TICKET or "reason" in wanted)]
    return Total(Counter({(wait["call"], wait["reason"]): wait["count"] for wait in waits}))


def waits_in(worker, step, **wanted):
    before = waits_of(worker, **wanted)
    worker.run(step)
    return Total(waits_of(worker, **wanted).parts - before.parts)


def until(condition):
    end = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < end, "it has not come true"
        time.sleep(0.01)  # This is only the interval of asking.


def forced_returns(pid):
    """Returns the hosts' reasons for sending a process home. They outlast the process."""
    logs = Path(os.environ["OMIG_DIR"]).parent.glob("node*/host.log")
    lines = [line for log in logs for line in log.read_text(errors="replace").splitlines()]
    return [line for line in lines if f" {pid} goes home: " in line]


def mount_image(case, image, directory, options="loop", launcher=()):
    """Mounts it until the end of that test. The launcher runs `mount`."""
    if subprocess.run([*launcher, "mount", "-o", options, image, directory], capture_output=True).returncode:
        case.skipTest(f"this machine cannot mount the image with {options}")
    case.addCleanup(subprocess.run, [*launcher, "umount", "--lazy", directory], check=True)


class Worker:
    def __init__(self, directory, arguments=(), **options):
        words = [sys.executable, "-S", Path(__file__).with_name("worker.py"), *arguments]
        self.process = subprocess.Popen(words, cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
                                        **options)
        self.pid = self.process.pid
        self.place = None
        self.run()

    def send(self, *steps):
        print(json.dumps(steps), file=self.process.stdin, flush=True)

    def receive(self):
        return json.loads(self.process.stdout.readline())

    def run(self, *steps):
        self.send(*steps)
        return self.receive()

    def move(self, node):
        self.check_place()
        answer = homed({"op": "migrate", "pid": self.pid, "to": node})
        assert answer["ok"], answer
        self.place = answer["node"]

    def check_place(self):
        """A worker that has come home by itself would pass every comparison."""
        assert not forced_returns(self.pid), forced_returns(self.pid)
        if self.place and self.process.poll() is None:
            answer = homed({"op": "where", "pid": self.pid})
            assert answer.get("node") == self.place, f"the worker has left {self.place}: {answer}"

    def counts(self):
        return next(p for p in homed({"op": "ps"})["processes"] if p["pid"] == self.pid)

    def calls_home_for(self, step):
        before = self.counts()["calls"]
        self.run(step)
        return self.counts()["calls"] - before

    def close(self):
        self.process.kill()
        self.process.communicate()


class Case(unittest.TestCase):
    def setUp(self):
        self.root = Path(tempfile.mkdtemp(prefix="omig-cache-"))
        self.addCleanup(shutil.rmtree, self.root)
        os.chdir(self.root)
        self.root.chmod(0o755)
        Path("d/e").mkdir(parents=True)
        Path("d/f").write_text("first")
        self.native, self.away = self.worker(), self.worker()
        self.away.move("node2")

    def worker(self, **options):
        worker = Worker(self.root, **options)
        self.addCleanup(worker.close)
        self.addCleanup(worker.check_place)
        return worker

    def same(self, *steps):
        """The second time, the answers come from the cache."""
        for _ in range(2):
            result = self.once(*steps)
        return result

    def once(self, *steps):
        got = self.away.run(*steps)
        self.assertEqual(list(zip(steps, got)), list(zip(steps, self.native.run(*steps))))
        return got
