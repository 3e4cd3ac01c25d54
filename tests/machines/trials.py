#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""Runs programs natively and moved on the machine that is their home, for tools/dev.d/machines.

Usage: trials.py JSON, a list of {"command": WORDS, "route": NODES}. Prints one line of JSON for each. The programs
speak the protocol of tests/programs/program.h, and go on at the last node of the route.
"""
import json
import os
import select
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools" / "dev.d"))
from lab import OMCTL, ask  # noqa: E402

LIMIT_S = 100  # This is for each step of a program. The machines' clocks are further apart.


def homed(request):
    return ask(os.environ["OMIG_DIR"], request, LIMIT_S) or {"reason": "homed does not answer"}


def is_asleep(pid):
    try:
        return all(stat.read_text().rpartition(")")[2].split()[0] in "SZ"
                   for stat in Path(f"/proc/{pid}/task").glob("*/stat"))
    except OSError:
        return True


def read_parties(ready, program, deadline):
    """Returns the words of each announcement, or nothing if the program has ended before them."""
    text = ""
    while program.poll() is None and time.monotonic() < deadline:
        if select.select([ready], [], [], 0.1)[0]:
            text += os.read(ready, 4096).decode()
        lines = [line.split() for line in text.splitlines()]
        if lines and len(lines) >= int(lines[0][2]):
            return lines
    return []


def move(pid, node, deadline):
    while True:
        answer = homed({"op": "migrate", "pid": pid, "to": node})
        # An emulated machine may take longer to start a host than its peer waits.
        may_pass = answer.get("code") in ("busy", "node down")
        if not may_pass or time.monotonic() > deadline:
            return "" if answer.get("ok") else answer["reason"]
        if answer.get("code") != "busy":
            time.sleep(5)  # Further handshakes would only keep it from catching up.


def run(command, route):
    """Returns how the run has ended, and why moves were refused."""
    refusals = []
    with tempfile.TemporaryDirectory() as fifos, tempfile.TemporaryDirectory() as folder, \
            tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as err:
        os.chmod(fifos, 0o755)  # Some programs give root up.
        for name in ("ready", "go"):
            os.mkfifo(f"{fifos}/{name}")
            os.chmod(f"{fifos}/{name}", 0o666)
        ready, go = (os.open(f"{fifos}/{name}", os.O_RDWR) for name in ("ready", "go"))
        deadline = time.monotonic() + LIMIT_S
        program = subprocess.Popen(([OMCTL, "run", "--"] if route else []) + command, cwd=folder,
                                   stdin=subprocess.DEVNULL, stdout=out, stderr=err,
                                   env={**os.environ, "OMIG_TEST_FIFOS": fifos}, start_new_session=True)
        while parties := read_parties(ready, program, deadline):
            for _, pid, _, state, limit_ms in parties:
                while state == "blocked" and not is_asleep(pid) and time.monotonic() < deadline:
                    time.sleep(0.01)
                # A call that ends by itself may do so before a slow machine has finished the route.
                for node in route[:1] if int(limit_ms) else route:
                    if reason := move(int(pid), node, deadline):
                        refusals.append(f"{node}: {reason}")
            os.write(go, b"g" * len(parties))
            deadline = time.monotonic() + LIMIT_S
        if program.poll() is None:
            refusals.append(f"it has not gone on within {LIMIT_S} s, and is killed")
            os.killpg(program.pid, signal.SIGKILL)
        status = program.wait()
        os.close(ready)
        os.close(go)
        out.seek(0)
        err.seek(0)
        return {"status": status, "out": out.read(), "err": err.read()}, refusals


def main():
    for trial in json.loads(sys.argv[1]):
        native, _ = run(trial["command"], [])
        moved, refusals = run(trial["command"], trial["route"])
        print(json.dumps({"native": native, "moved": moved, "refusals": refusals}), flush=True)


if __name__ == "__main__":
    main()
