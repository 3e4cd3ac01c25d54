# SPDX-License-Identifier: Apache-2.0
"""Which thread takes a signal must not depend on the order in which replies cross a slow link."""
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
