# SPDX-License-Identifier: Apache-2.0
"""No real-time signal is lost where the visited node has less room for them than home."""
import os
import resource
import signal
import subprocess
import sys
import time
import unittest

from workers import Case, Worker, forced_returns, homed, until

FIRST, SECOND = signal.SIGRTMIN + 1, signal.SIGRTMIN + 2
ROOM, COUNT = 20, 300
# A siginfo has its value in the seventh word.
PREPARATION = f"""
signal.pthread_sigmask(signal.SIG_BLOCK, [{FIRST}, {SECOND}])
libc = ctypes.CDLL(None, use_errno=True)
def take(number):
    info, wanted = (ctypes.c_int * 32)(), (ctypes.c_ulong * 16)(1 << number - 1)
    if libc.sigtimedwait(wanted, info, (ctypes.c_long * 2)(20)) != number:
        raise OSError(ctypes.get_errno(), "")
    return info[6]
"""


def send(worker: Worker, number: int, count: int) -> None:
    call = f"ctypes.CDLL(None).sigqueue({worker.pid}, {number}, n)"
    script = f"import ctypes; assert not any({call} for n in range({count}))"
    subprocess.run([sys.executable, "-c", script], check=True)
    worker.run()


def prepare(worker: Worker) -> None:
    worker.run(PREPARATION)

    def local_pid() -> int:
        guests = homed({"op": "ps"}, "node2")["guests"]
        return next((int(guest["local_pid"]) for guest in guests if guest["pid"] == worker.pid), 0)
    until(local_pid)
    # Only the guest's own user is sure to be allowed this.
    pid = local_pid()
    owner = os.stat(f"/proc/{pid}")
    script = f"import resource; resource.prlimit({pid}, {resource.RLIMIT_SIGPENDING}, ({ROOM}, {ROOM}))"
    subprocess.run(["/usr/bin/python3", "-c", script], user=owner.st_uid, group=owner.st_gid, env={}, check=True)


class FullSignalQueue(Case):
    def setUp(self) -> None:
        super().setUp()
        self.native.run(PREPARATION)
        prepare(self.away)

    def fill(self) -> None:
        for worker in (self.native, self.away):
            send(worker, FIRST, COUNT)

    def check_all_come(self) -> None:
        self.assertEqual(self.once(f"[take({FIRST}) for _ in range({COUNT})]", "signal.sigpending()"),
                         [repr(list(range(COUNT))), "set()"])

    def test_they_wait_for_room(self) -> None:
        for _ in range(2):
            self.fill()
            self.check_all_come()

    def test_they_move_on(self) -> None:
        self.fill()
        self.away.move("node3")
        self.check_all_come()

    def test_they_come_home(self) -> None:
        self.fill()
        self.away.move("home")
        self.check_all_come()

    def test_a_return_waits_for_those_that_home_has_no_room_for(self) -> None:
        self.fill()
        resource.prlimit(self.away.pid, resource.RLIMIT_SIGPENDING, (COUNT // 2, COUNT // 2))
        self.away.send(f"[time.sleep(0.004) or take({FIRST}) for _ in range({COUNT})]")
        self.away.move("home")
        self.assertEqual(self.away.receive(), [repr(list(range(COUNT)))])

    def test_so_it_does_if_only_a_few_have_left_home(self) -> None:
        send(self.away, FIRST, ROOM + 1)
        time.sleep(0.5)  # The host then retries its backlog seldom, so the guest's queue runs low before the move.
        send(self.away, FIRST, COUNT)
        resource.prlimit(self.away.pid, resource.RLIMIT_SIGPENDING, (COUNT // 2, COUNT // 2))
        self.away.run(f"taken = [take({FIRST}) for _ in range({ROOM // 2})]")
        rest = ROOM + 1 + COUNT - ROOM // 2
        self.away.send(f"taken + [time.sleep(0.05 * (n < {ROOM})) or take({FIRST}) for n in range({rest})]")
        self.away.move("home")
        self.assertEqual(self.away.receive(), [repr([*range(ROOM + 1), *range(COUNT)])])

    def test_a_guest_is_told_that_its_own_has_no_room(self) -> None:
        sent, = self.away.run(f"[libc.sigqueue(os.getpid(), {FIRST}, n) for n in range({COUNT})].count(0)")
        self.assertEqual(self.away.run(f"[take({FIRST}) for _ in range({sent})]"), [repr(list(range(ROOM)))])

    def test_one_that_the_others_keep_out_brings_the_guest_home(self) -> None:
        worker = Worker(self.root)
        self.addCleanup(worker.close)
        worker.move("node2")
        prepare(worker)
        send(worker, FIRST, COUNT)
        send(worker, SECOND, 1)
        self.assertEqual(worker.run(f"take({SECOND})", f"[take({FIRST}) for _ in range({COUNT})]"),
                         ["0", repr(list(range(COUNT)))])
        self.assertIn("ulimit -i", forced_returns(worker.pid)[0])


if __name__ == "__main__":
    unittest.main()
