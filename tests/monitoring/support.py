# SPDX-License-Identifier: Apache-2.0
"""What the tests of this folder share: a lab, a stand-in for homed, `omctl web`, and a report that meson reads."""
import contextlib
import http.client
import json
import os
import select
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import urllib.parse
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

ROOT = Path(__file__).resolve().parents[2]
OMCTL = os.environ.get("OMCTL", str(ROOT / "build/tools/omctl"))
LIMIT_S = 90  # For whatever should happen at once or within seconds. It only keeps a failing test from hanging.

Json = dict[str, Any]
T = TypeVar("T")


def needs(*programs: str) -> Callable[[Any], Any]:
    missing = [program for program in programs if shutil.which(program) is None]
    return unittest.skipIf(missing, f"needs {', '.join(missing)}, which tools/dev test --all installs")


needs_xterm = unittest.skipUnless(Path("/usr/share/nodejs/xterm").exists(), "needs node-xterm")


def wait_for(what: str, probe: Callable[[], T | None]) -> T:
    """Returns the first true result of `probe`."""
    deadline = time.monotonic() + LIMIT_S
    while not (result := probe()):
        if time.monotonic() > deadline:
            raise AssertionError(f"waited in vain for {what}")
        time.sleep(0.05)
    return result


def run(*words: str, **options: Any) -> subprocess.CompletedProcess[str]:
    return subprocess.run(words, capture_output=True, text=True, timeout=LIMIT_S, **{"input": "", **options})


def end(process: subprocess.Popen[Any]) -> None:
    with process:
        process.kill()


class Node:
    """A homed, as its clients see it."""

    def __init__(self, state_dir: str) -> None:
        self.dir = Path(state_dir)
        self.env = {**os.environ, "OMIG_DIR": state_dir}

    def omctl(self, *words: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        done = run(OMCTL, *map(str, words), env=self.env)
        assert not check or done.returncode == 0, done
        return done

    def ask(self, op: str, **arguments: Any) -> Json:
        with socket.socket(socket.AF_UNIX) as link:
            link.settimeout(LIMIT_S)
            link.connect(str(self.dir / "homed.sock"))
            link.sendall(json.dumps({"op": op, **arguments}).encode() + b"\n")
            with link.makefile() as lines:
                return json.loads(lines.readline())

    def metric(self, name: str, **labels: str) -> float:
        """Returns the sum of the samples that have these labels."""
        samples = [sample for family in self.ask("metrics")["metrics"] for sample in family["samples"]]
        return sum(each["value"] for each in samples
                   if each["name"] == name and labels.items() <= each["labels"].items())

    def guest(self, pid: int) -> Json | None:
        return next((guest for guest in self.ask("ps")["guests"] if guest["pid"] == pid), None)


class Lab:
    """Nodes on which nothing moves unless it is told to. They are numbered from 1."""

    def __init__(self, count: int, *options: str, balance: bool = False) -> None:
        self.stack = contextlib.ExitStack()
        self.dir = self.stack.enter_context(tempfile.TemporaryDirectory(prefix="omig-monitoring-")) + "/lab"
        self.stack.callback(self.command, "down")
        up = self.command("up", "--nodes", str(count), *options, *([] if balance else ["--no-balance"]))
        if up.returncode != 0:
            self.stack.close()
            raise AssertionError(up)
        self.status = json.loads(self.command("status", "--json").stdout)

    def __enter__(self) -> "Lab":
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()

    def __getitem__(self, number: int) -> Node:
        return Node(self.status["nodes"][number - 1]["state_dir"])

    def address(self, number: int) -> str:
        return self.status["nodes"][number - 1]["address"]

    def command(self, name: str, *words: str) -> subprocess.CompletedProcess[str]:
        return run(OMCTL, "lab", name, "--dir", self.dir, *words)

    def on(self, number: int, *command: str) -> list[str]:
        return [OMCTL, "lab", "exec", "--dir", self.dir, str(number), "--", *command]

    def start(self, number: int, *command: str, **options: Any) -> subprocess.Popen[str]:
        process = subprocess.Popen(self.on(number, *command), text=True, **{"stdin": subprocess.DEVNULL, **options})
        self.stack.callback(end, process)
        return process

    def echo(self, number: int, *arguments: str, job: tuple[str, ...] = (), setup: str = "") -> subprocess.Popen[str]:
        """Starts a program that answers each line on its stdin, and returns when it runs."""
        script = setup + "$| = 1; print qq(ready\\n); while (<STDIN>) { getpid(); print } sub getpid { syscall(39) }"
        process = self.start(number, "omctl", "run", *job, "--", "perl", "-e", script, "--", *arguments,
                             stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert process.stdout and process.stdout.readline() == "ready\n"
        return process

    def stop_homed(self, number: int) -> None:
        pid = self[number].ask("ping")["pid"]
        descriptor = os.pidfd_open(pid)
        signal.pidfd_send_signal(descriptor, signal.SIGKILL)
        select.select([descriptor], [], [], LIMIT_S)
        os.close(descriptor)

    def restart_homed(self, number: int) -> None:
        done = self.command("restart", str(number))
        assert done.returncode == 0, done

    def restart_homed_alone(self, number: int) -> None:
        """Does not wait until all nodes see each other, as `omctl lab restart` does."""
        def status() -> Json:
            return json.loads(self.command("status", "--json").stdout)["nodes"][number - 1]

        old_pid = status()["homed_pid"]
        restart = subprocess.Popen([OMCTL, "lab", "restart", "--dir", self.dir, str(number)], stderr=subprocess.DEVNULL)
        self.stack.callback(end, restart)
        wait_for("a new homed", lambda: (node := status())["sees"] and node["homed_pid"] not in (0, old_pid))
        end(restart)


def exchange(process: subprocess.Popen[str], times: int = 1) -> None:
    """Has a program from Lab.echo() read and write so many lines."""
    assert process.stdin and process.stdout
    for _ in range(times):
        process.stdin.write("line\n")
        process.stdin.flush()
        assert process.stdout.readline() == "line\n"


def node_entry(number: int, **more: Any) -> Json:
    return {"id": number, "name": f"node{number}", "endpoint": f"192.0.{number // 250}.{number % 250 + 1}:7946",
            "self": number == 1, "state": "up", "age_ms": 100, "cpus": 4.0, "speed": 1.0, "runnable": 1.0,
            "utilisation": 0.25, "free_bytes": 6 << 30, "total_bytes": 8 << 30, "guests": 0, "away": 0, "accepts": True,
            "quiet": False, **more}


class FakeHomed(Node):
    """Answers each request with `answers[op]`, which is an object or a function of the request."""

    def __init__(self, nodes: list[Json] | None = None) -> None:
        self.directory = tempfile.TemporaryDirectory(prefix="omig-monitoring-")
        super().__init__(self.directory.name)
        self.answers: dict[str, Any] = {
            "ping": {"node": "node1"},
            "nodes": {"node": "node1", "nodes": nodes or [node_entry(1)], "problems": []},
            "ps": {"node": "node1", "processes": [], "guests": []},
        }
        self.requests: list[Json] = []  # Each has the asker's "uid" added.
        self.listener = socket.socket(socket.AF_UNIX)
        self.listener.bind(str(self.dir / "homed.sock"))
        self.listener.listen(64)
        threading.Thread(target=self.accept, daemon=True).start()

    def __enter__(self) -> "FakeHomed":
        return self

    def __exit__(self, *_: object) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        self.directory.cleanup()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, link: socket.socket) -> None:
        _, uid, _ = struct.unpack("iII", link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
        with contextlib.suppress(OSError), link, link.makefile() as lines:
            for line in lines:
                request = {**json.loads(line), "uid": uid}
                self.requests.append(request)
                answer = self.answers.get(request["op"], {"ok": False, "reason": "unknown request", "code": "unknown"})
                for each in answer(request) if callable(answer) else [answer]:
                    link.sendall(json.dumps({"ok": True, **each}).encode() + b"\n")

    def asked(self, op: str) -> list[Json]:
        return [request for request in self.requests if request["op"] == op]


class Web:
    """A running `omctl web`, on a free port of loopback unless the options say otherwise."""

    def __init__(self, node: Node, *options: str, program: str = OMCTL, **popen: Any) -> None:
        listen = [] if "--listen" in options else ["--listen", "127.0.0.1:0"]
        self.process = subprocess.Popen([program, "web", *listen, *options], env=node.env, text=True,
                                        stdout=subprocess.PIPE, **popen)
        assert self.process.stdout
        self.url = self.process.stdout.readline().strip()
        parts = urllib.parse.urlsplit(self.url)
        assert parts.port, f"omctl web printed {self.url!r}"
        self.port, self.path = parts.port, parts.path

    def __enter__(self) -> "Web":
        return self

    def __exit__(self, *_: object) -> None:
        end(self.process)

    def request(self, path: str, body: str | None = None, **headers: str) -> tuple[int, str, http.client.HTTPMessage]:
        """Sends a GET, or a POST if there is a body. A path without a leading slash comes after the secret."""
        headers = {"Content-Type": "application/json", **{key.replace("_", "-"): text for key, text in headers.items()}}
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=LIMIT_S)) as connection:
            connection.request("GET" if body is None else "POST", path if path[:1] == "/" else self.path + path, body,
                               headers)
            response = connection.getresponse()
            return response.status, response.read().decode(), response.headers

    def call(self, name: str, **arguments: Any) -> Json:
        status, text, _ = self.request("api/" + name, json.dumps(arguments))
        assert status == 200, (status, text)
        return json.loads(text)


class TapResult(unittest.TestResult):
    def __init__(self) -> None:
        super().__init__()
        self.count = 0

    def report(self, verdict: str, test: unittest.TestCase, note: str = "") -> None:
        self.count += 1
        print(f"{verdict} {self.count} {test.id().removeprefix('__main__.')}{note}", flush=True)

    def addSuccess(self, test: unittest.TestCase) -> None:
        self.report("ok", test)

    def addSkip(self, test: unittest.TestCase, reason: str) -> None:
        self.report("ok", test, f" # SKIP {reason}")

    def addError(self, test: unittest.TestCase, err: Any) -> None:
        super().addError(test, err)
        self.report("not ok", test, "".join(f"\n# {line}" for line in self.errors[-1][1].splitlines()))

    addFailure = addError


def main() -> None:
    """Runs the tests of the calling script, or those that the arguments name, and prints TAP."""
    loader, module = unittest.defaultTestLoader, sys.modules["__main__"]
    suite = loader.loadTestsFromNames(sys.argv[1:], module) if sys.argv[1:] else loader.loadTestsFromModule(module)
    result = TapResult()
    suite.run(result)
    print(f"1..{result.count}")
    sys.exit(0 if result.wasSuccessful() else 1)
