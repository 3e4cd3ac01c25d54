# SPDX-License-Identifier: Apache-2.0
"""Threads wake their event loop without home, and the loop sees all that it would see there."""
import os
import random
import select
import threading
import time
import unittest

from workers import Case, until, waits_in, waits_of

IMPORTS = "import select, threading; from event_loop import Loop"
WAKEUP, INPUT = ("wakeup", 1), ("input", 1)


class Wakeups(Case):
    def setUp(self):
        super().setUp()
        self.once(IMPORTS, "loop = Loop()")

    def assert_shows(self, step, expected):
        """A step begins with news from home, so the loop has to spin within it."""
        self.assertEqual(self.once(step), [repr(expected)])

    def test_most_turns_need_no_home(self):
        for node in "node3", "home", "node2":
            self.away.move(node)
            if node != "home":
                before = waits_of(self.away)
                self.assert_shows("loop.spin(1000).events()", [])
                self.assertLess(waits_of(self.away) - before, 1000, "each turn would wait three times")

    def test_an_output_of_the_pool_does_not_send_the_loop_home(self):
        self.once("out = os.open(f'out{os.getpid()}', os.O_WRONLY | os.O_CREAT); os.write(out, b'x')",
                  "def turn(): loop.wake(), os.pwrite(out, b'x', 0), loop.events(), loop.take()")
        self.assertLess(waits_in(self.away, "for _ in range(1000): turn()"), 1000, "each turn would wait three times")

    def test_counts_add_up(self):
        self.assert_shows("loop.spin().wake(), loop.wake(), loop.take()", (None, None, 2))
        self.assert_shows("loop.spin().wake(5), loop.events(), loop.take()", (None, [WAKEUP], 5))
        self.once("loop = Loop(os.EFD_SEMAPHORE)")
        self.assert_shows("loop.spin().wake(), loop.wake(), loop.take(), loop.take()", (None, None, 1, 1))
        self.assertEqual(self.once("loop.spin().take()"), ["EAGAIN"])

    def test_its_own_posted_write_and_close_show_at_once(self):
        self.once("def fill(): [os.write(loop.output, b'x') for _ in range(30)], os.read(loop.input, 99)")
        for _ in range(5):
            self.assert_shows("fill(), loop.spin() and os.write(loop.output, b'x'), loop.turn(), "
                              "os.read(loop.input, 9)", (None, 1, [INPUT, WAKEUP], b"x"))
        self.assert_shows("loop.spin() and os.close(loop.output), loop.turn()", (None, [("input", 16), WAKEUP]))

    def test_events_keep_their_order(self):
        self.once("def first(loop): loop.wake(), os.close(loop.output); return loop.names[loop.poller.poll(0)[0][0]]",
                  "def settled(loop): return loop.events() or loop")
        self.assert_shows("{first(settled(Loop().spin())) for _ in range(10)}", {"wakeup"})

    def test_its_own_write_to_a_watched_file_shows_at_once(self):
        self.once("libc = ctypes.CDLL(None); watcher = libc.inotify_init(); loop.names[watcher] = 'input'",
                  "out = os.open(f'out{os.getpid()}', os.O_WRONLY | os.O_CREAT); os.write(out, b'x')",
                  "libc.inotify_add_watch(watcher, b'out%d' % os.getpid(), 2)", "loop.poller.register(watcher, 1)")
        for _ in range(3):
            self.assert_shows("loop.spin() and os.write(out, b'x'), loop.turn(), len(os.read(watcher, 99))",
                              (1, [INPUT, WAKEUP], 16))

    def test_a_stranger_s_event_ends_a_busy_loop(self):
        [output] = self.away.run("loop.output")
        self.away.send("os.write(1, b'[]\\n')", "while ('input', 1) not in loop.turn(): pass")
        self.away.receive()
        with open(f"/proc/{self.away.pid}/fd/{output}", "wb", buffering=0) as pipe:
            writer = threading.Timer(0.1, pipe.write, [b"x"])  # The loop is to be served here by then.
            writer.start()
            self.assertEqual(self.away.receive(), ["3", "None"])
            writer.join()

    def test_a_write_that_nobody_takes_reaches_home(self):
        wakeup = os.eventfd(0)
        self.addCleanup(os.close, wakeup)
        worker = self.worker(pass_fds=[wakeup])
        worker.move("node2")
        worker.run(IMPORTS, f"loop = Loop(); loop.poller.unregister(loop.wakeup); os.dup2({wakeup}, loop.wakeup)",
                   "loop.poller.register(loop.wakeup, 1)")
        worker.send("loop.spin().wake()", "while True: pass")
        # The loop's own turns never leave the count standing.
        until(lambda: all(select.select([wakeup], [], [], 0)[0] and not time.sleep(0.01) for _ in range(20)))
        self.assertEqual(os.eventfd_read(wakeup), 1)

    def test_a_held_write_goes_along(self):
        self.once("def in_child(): return os.wait()[1] >> 8 if os.fork() else os._exit(loop.take())")
        self.assert_shows("loop.spin().wake(), in_child()", (None, 1))
        for node in "node3", "home":
            self.once("loop.spin().wake()")
            self.away.move(node)
            self.assert_shows("loop.events(), loop.take()", ([WAKEUP], 1))

    def test_another_eventfd_under_the_registered_number(self):
        self.once("kept = os.dup(loop.wakeup); _ = loop.spin(), os.dup2(os.eventfd(0), loop.wakeup)")
        self.assert_shows("[(loop.wake(), loop.events(), loop.take()) for _ in range(9)]", [(None, [], 1)] * 9)

    def test_a_wait_ends_by_its_time_out_or_a_signal(self):
        self.once("def waits(seconds): began = time.monotonic(); return loop.events(seconds), "
                  "time.monotonic() - began >= seconds")
        for seconds in 0.001, 0.03, 0.1:
            self.assert_shows(f"loop.spin() and waits({seconds})", ([], True))
        self.once("libc = ctypes.CDLL(None); _ = signal.signal(signal.SIGUSR1, lambda *_: None); over = []",
                  "def nag(thread):\n while not over: signal.pthread_kill(thread, signal.SIGUSR1), time.sleep(0.003)",
                  "def wait():\n loop.spin().pool.submit(nag, threading.get_ident())\n"
                  " return libc.epoll_wait(loop.poller.fileno(), ctypes.create_string_buffer(12), 1, -1)")
        self.assert_shows("wait(), over.append(1)", (-1, None))

    def test_random_steps(self):
        seed = int(os.environ.get("OMIG_TEST_SEED", random.randrange(10**6)))
        print("seed", seed)
        for each in range(seed, seed + 10):
            self.once(f"Loop().random_steps({each}, 10)")


if __name__ == "__main__":
    unittest.main()
