# SPDX-License-Identifier: Apache-2.0
"""A timer's signals are neither multiplied nor lost away, and cannot starve their program."""
import signal
import unittest

from workers import Case, Worker, forced_returns

REAL_TIME, ALARM = signal.SIGRTMIN + 1, int(signal.SIGALRM)
FOR_PROCESS, FOR_THREAD = 0, 4
# A siginfo has its overruns in the sixth word and its value in the seventh.
PREPARATION = f"""
signal.pthread_sigmask(signal.SIG_BLOCK, [{REAL_TIME}, {ALARM}])
libc = ctypes.CDLL(None, use_errno=True)
def start(number, interval_ns, value=0, receiver={FOR_PROCESS}, first_ns=1):
    timer, event = ctypes.c_void_p(), (ctypes.c_int * 16)(value, 0, number, receiver, os.getpid())
    assert libc.timer_create(time.CLOCK_MONOTONIC, event, ctypes.byref(timer)) == 0
    assert libc.timer_settime(timer, 0, (ctypes.c_long * 4)(0, interval_ns, 0, first_ns), None) == 0
    return timer
def take(number):
    info = (ctypes.c_int * 32)()
    got = libc.sigtimedwait((ctypes.c_ulong * 16)(1 << number - 1), info, (ctypes.c_long * 2)(5))
    return (info[5], info[6]) if got == number else None
"""


class TimerSignals(Case):
    def setUp(self) -> None:
        super().setUp()
        self.once(PREPARATION)

    def check_overruns(self, number: int, least: int) -> None:
        steps = [f"missed = take({number})[0]", f"missed >= {least}", "libc.timer_getoverrun(timer) == missed"]
        self.assertEqual(self.once(*steps)[1:], ["True", "True"])

    def test_ticks_of_a_blocked_real_time_signal_are_overruns(self) -> None:
        self.once(f"timer = start({REAL_TIME}, 2_000_000)", "time.sleep(0.2)")
        self.check_overruns(REAL_TIME, 50)

    def test_so_are_those_for_one_thread(self) -> None:
        self.once(f"timer = start({ALARM}, 2_000_000, receiver={FOR_THREAD})", "time.sleep(0.4)")
        self.check_overruns(ALARM, 50)

    def test_overruns_travel(self) -> None:
        self.once(f"timer = start({REAL_TIME}, 2_000_000)", "time.sleep(0.4)")
        for node in "node3", "node1":
            self.away.move(node)
        self.assertEqual(self.once(f"take({REAL_TIME})[0] >= 150"), ["True"])

    def test_the_fastest_timer_leaves_time_for_calls_and_moves(self) -> None:
        self.once(f"timer = start({REAL_TIME}, 100)", "time.sleep(0.2)")
        self.away.move("node3")
        self.check_overruns(REAL_TIME, 1_000_000)

    def test_timers_with_one_standard_signal_each_deliver_theirs(self) -> None:
        for node in "node2", "node3":
            self.once(f"timers = [start({ALARM}, 0, value) for value in range(3)]", "time.sleep(0.01)")
            self.away.move(node)
            self.assertEqual(self.once(f"[take({ALARM}) for _ in timers]", "signal.sigpending()"),
                             ["[(0, 0), (0, 1), (0, 2)]", "set()"])

    def test_ticks_go_on_after_one_was_discarded(self) -> None:
        self.once(f"timer = start({REAL_TIME}, 2_000_000, 7)", "time.sleep(0.01)")
        steps = [f"signal.signal({REAL_TIME}, signal.SIG_IGN); signal.signal({REAL_TIME}, signal.SIG_DFL)",
                 f"[take({REAL_TIME})[1] for _ in range(3)]"]
        self.assertEqual(self.away.run(*steps)[1], "[7, 7, 7]")

    def test_an_interval_timer_of_cpu_time_wakes_the_only_thread_that_accepts_it(self) -> None:
        self.once("import threading; woken = []; _ = signal.signal(signal.SIGVTALRM, lambda *_: None)",
                  "def compute():\n signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGVTALRM])\n"
                  " while not woken: pass",
                  "threading.Thread(target=compute).start()", "_ = signal.setitimer(signal.ITIMER_VIRTUAL, 0.1, 0.1)",
                  "woken.append(libc.poll(None, 0, 20_000))", "woken")


class SlowHandlers(Case):
    """The handler waits for home, which is 4 ms away."""
    HANDLE = f"libc = ctypes.CDLL(None); libc.signal({ALARM}, libc.getppid)"

    def leaving_worker(self) -> Worker:
        worker = Worker(self.root)
        self.addCleanup(worker.close)
        worker.move("node2")
        return worker

    def test_a_starved_program_comes_home(self) -> None:
        worker = self.leaving_worker()
        results = worker.run(self.HANDLE, "signal.setitimer(0, 0.01, 0.001)", "sum(range(10**7))", "signal.alarm(0)")
        self.assertEqual(results[2], str(sum(range(10**7))))
        self.assertIn("faster than it can handle", forced_returns(worker.pid)[0])

    def test_one_that_waits_for_each_signal_stays(self) -> None:
        self.once(self.HANDLE, "signal.setitimer(0, 0.01, 0.015)", "[libc.pause() for _ in range(80)]",
                  "left = signal.alarm(0)")  # That is 0 if the timer has just expired, also natively.

    def test_a_sleep_on_its_cpu_clock_ends(self) -> None:
        worker = self.leaving_worker()
        sleep = "ctypes.CDLL(None).clock_nanosleep(time.CLOCK_PROCESS_CPUTIME_ID, 0, (ctypes.c_long * 2)(0, 10**8), 0)"
        self.assertEqual(worker.run("import _thread; _thread.start_new_thread(exec, ('while 1: pass', {}))", sleep)[1],
                         "0")


if __name__ == "__main__":
    unittest.main()
