# SPDX-License-Identifier: Apache-2.0
"""Which thread takes a signal must not depend on the order in which replies cross a slow link."""
import unittest

from workers import Case


class SignalTakers(Case):
    def test_the_first_thread_is_woken_although_others_wait_too(self):
        """Python runs its handlers only in that thread, so Ctrl-C would otherwise do nothing."""
        self.once("import threading; libc = ctypes.CDLL(None); woken = []",
                  "def wait():\n while True: woken.append(libc.poll(None, 0, -1))",
                  "for _ in range(8): threading.Thread(target=wait, daemon=True).start()",
                  "_ = signal.signal(signal.SIGALRM, lambda *_: None)",
                  "def is_woken(): return signal.setitimer(0, 0.03, 0.03), libc.poll(None, 0, 3000) < 0",
                  "all(is_woken()[1] for _ in range(40))", "_ = signal.setitimer(0, 0)", "woken")


if __name__ == "__main__":
    unittest.main()
