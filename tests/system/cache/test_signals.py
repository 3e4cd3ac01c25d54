# SPDX-License-Identifier: Apache-2.0
"""Which thread takes a signal must not depend on the order in which replies cross a slow link."""
import ctypes
import os
import signal
import time
import unittest
from pathlib import Path

from workers import Case, until


class SignalTakers(Case):
    def test_the_first_thread_is_woken_although_others_wait_too(self):
        """Python runs its handlers only in that thread, so Ctrl-C would otherwise do nothing."""
        self.once("import threading; libc = ctypes.CDLL(None); woken = []",
                  "def wait():\n while True: woken.append(libc.poll(None, 0, -1))",
                  "for _ in range(8): threading.Thread(target=wait, daemon=True).start()",
                  "_ = signal.signal(signal.SIGALRM, lambda *_: None)",
                  "def is_woken(): return signal.setitimer(0, 0.03, 0.03), libc.poll(None, 0, 3000) < 0",
                  "all(is_woken()[1] for _ in range(40))", "_ = signal.setitimer(0, 0)", "woken")

    def test_a_sigcont_without_a_stop_changes_nothing(self):
        """A tracee's kernel would pass the first thread over for the next signal."""
        self.once("import threading; libc = ctypes.CDLL(None)", "_ = signal.signal(signal.SIGUSR1, lambda *_: None)",
                  "threading.Thread(target=threading.Event().wait, daemon=True).start()")
        for worker in self.native, self.away:
            worker.send("libc.poll(None, 0, 5000)")
            until(lambda: Path(f"/proc/{worker.pid}/syscall").read_text().startswith("7 "))
            for number in signal.SIGCONT, signal.SIGUSR1:
                os.kill(worker.pid, number)
                until(lambda: "ShdPnd:\t0000000000000000" in Path(f"/proc/{worker.pid}/status").read_text())
            self.assertEqual(worker.receive(), ["-1"])

    def test_a_program_that_stops_itself_goes_on_only_with_its_sigcont(self):
        """The test holds up the signal relay, so that homed's word of the continuation comes first."""
        ptrace, seize, detach, all_children = 101, 0x4206, 17, 0x40000000
        libc, pid = ctypes.CDLL(None), self.away.pid
        self.away.run("seen = []; signal.signal(signal.SIGCONT, lambda number, _: seen.append(number))")
        self.away.send("signal.raise_signal(signal.SIGSTOP) or len(seen)")
        until(lambda: "T (stopped)" in Path(f"/proc/{pid}/status").read_text())
        [relay] = {int(tid) for tid in os.listdir(f"/proc/{pid}/task")} - {pid}
        time.sleep(0.6)  # homed looks for stops and their ends four times a second.
        self.assertEqual(libc.syscall(ptrace, seize, relay, None, None), 0)
        os.waitpid(relay, all_children)
        os.kill(pid, signal.SIGCONT)
        time.sleep(0.6)
        self.assertEqual(libc.syscall(ptrace, detach, relay, None, None), 0)
        self.assertEqual(self.away.receive(), ["1"])

    def check_stopped_call(self, step, call, meanwhile, expected):
        """`call` is how /proc shows the step's first call. The alarm ends a worker that hangs."""
        away = self.worker(process_group=0)
        for worker in self.worker(process_group=0), away:
            worker.run("libc = ctypes.CDLL(None); buffer = ctypes.create_string_buffer(16)",
                       "os.dup2(os.pipe()[0], 32), os.dup2(libc.epoll_create1(0), 33), signal.alarm(20)",
                       *(f"signal.signal({int(number)}, lambda *_: None)" for number in meanwhile))
            if worker is away:
                worker.move("node2")
            worker.send(step)
            until(lambda: Path(f"/proc/{worker.pid}/syscall").read_text().startswith(call))
            os.kill(worker.pid, signal.SIGTSTP)
            os.waitpid(worker.pid, os.WUNTRACED)
            for number in *meanwhile, signal.SIGCONT:
                os.kill(worker.pid, number)
            self.assertEqual(worker.receive(), [expected])

    def test_a_handler_ends_a_call_that_was_stopped(self):
        """This is how a shell kills a stopped job."""
        for number in signal.SIGTERM, signal.SIGWINCH:
            self.check_stopped_call("libc.read(32, buffer, 1)", "0 0x20 ", [number], "-1")

    def test_a_wait_that_a_stop_has_ended_leaves_no_deadline(self):
        self.check_stopped_call("[libc.epoll_wait(33, buffer, 1, time_ms) for time_ms in (60_000, 0)]", "232 0x21 ",
                                [], "[-1, 0]")

    def test_a_stop_that_follows_a_sigcont_at_once_is_reported(self):
        """The stop signal discards the SIGCONT at home if the relay has not taken that yet."""
        worker = self.worker(process_group=0)
        for step in range(128):
            if step % 8 == 0:  # Many more signals at one instruction of one visit would send it home.
                worker.run()
                worker.move("node3" if step % 16 else "node2")
            end = time.perf_counter() + step * 2e-6
            while time.perf_counter() < end:
                pass
            os.kill(worker.pid, signal.SIGTSTP)
            until(lambda: os.waitpid(worker.pid, os.WUNTRACED | os.WNOHANG)[0])
            os.kill(worker.pid, signal.SIGCONT)


if __name__ == "__main__":
    unittest.main()
