# SPDX-License-Identifier: Apache-2.0
"""Calls that programs make between pieces of work seldom wait for home, and say what they would say there."""
import os
import signal
import threading
import unittest

from workers import Case, waits_in

PREPARATION = """
import select, socket, subprocess, threading
libc = ctypes.CDLL(None)
def spin(probe, seconds=0.2):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        assert not probe()
    return True
def has_bytes(read):
    try:
        return read() is not None
    except BlockingIOError:
        return False
def probes_of(fd):
    poller, epoller = select.poll(), select.epoll()
    poller.register(fd, select.POLLIN), epoller.register(fd, select.EPOLLIN)
    zero = (ctypes.c_long * 2)()
    return {"poll": lambda: poller.poll(0), "epoll": lambda: epoller.poll(0),
            "select": lambda: select.select([fd], [], [], 0)[0],
            "ppoll": lambda: libc.ppoll((ctypes.c_int * 2)(fd, select.POLLIN), 1, zero, None)}
def shows_at_once(make):
    def shows(kind):
        fd, cause = make()
        probe = probes_of(fd)[kind]
        spin(probe), cause()
        return bool(probe())
    return [shows(kind) for kind in ("poll", "epoll", "select", "ppoll")]
source, sink = os.pipe()
os.set_blocking(source, False)
near, far = socket.socketpair()
child = subprocess.Popen("cat", stdin=subprocess.PIPE)
probes = probes_of(source) | {"read": lambda: has_bytes(lambda: os.read(source, 1)),
                              "recv": lambda: has_bytes(lambda: near.recv(1, socket.MSG_DONTWAIT)),
                              "wait": lambda: child.poll() is not None}
"""
ALWAYS = repr([True] * 4)


class Probes(Case):
    def setUp(self):
        super().setUp()
        self.once(PREPARATION)

    def test_most_need_no_home(self):
        for node in "node2", "node3":
            if node != self.away.place:
                self.away.move(node)
            for kind in "poll", "ppoll", "select", "epoll", "read", "recv", "wait":
                waits = waits_in(self.away, f"any(probes['{kind}']() for _ in range(3000))")
                self.assertLess(waits, 1500, kind)

    def test_neither_do_two_by_turns(self):
        self.assertLess(waits_in(self.away, "any(probes['poll']() or probes['wait']() for _ in range(3000))"), 3000)

    def test_the_answer_replaces_what_was_in_its_place(self):
        self.once("def poll(): fds = (ctypes.c_short * 4)(source, 0, 1, 7); return libc.poll(fds, 1, 0) or fds[3]")
        self.assertEqual(self.once("spin(poll)"), ["True"])

    def test_its_own_write_and_close_show_at_once(self):
        self.once("def written():\n r, w = os.pipe()\n [os.write(w, b'x') for _ in range(30)], os.read(r, 99)\n"
                  " return r, lambda: os.write(w, b'x')",
                  "def closed(): r, w = os.pipe(); return r, lambda: os.close(w)")
        self.assertEqual(self.once("shows_at_once(written)", "shows_at_once(closed)"), [ALWAYS, ALWAYS])

    def test_so_does_a_write_to_a_watched_file(self):
        self.once("def watched():\n name = b'out%d' % os.getpid()\n out = os.open(name, os.O_WRONLY | os.O_CREAT)\n"
                  " os.write(out, b'x'); fd = libc.inotify_init(); libc.inotify_add_watch(fd, name, 2)\n"
                  " return fd, lambda: os.write(out, b'x')")
        self.assertEqual(self.once("shows_at_once(watched)"), [ALWAYS])

    def test_a_timer_is_ready_when_the_clock_says_so(self):
        self.once("timer = libc.timerfd_create(time.CLOCK_MONOTONIC, 0); probe = probes_of(timer)['epoll']",
                  "def is_in_time():\n due = time.monotonic_ns() + 200_000_000\n"
                  " libc.timerfd_settime(timer, 1, (ctypes.c_long * 4)(0, 0, *divmod(due, 10**9)), None)\n"
                  " while time.monotonic_ns() < due + 2_000_000: probe()\n return bool(probe())")
        self.assertEqual(self.once("sum(is_in_time() for _ in range(8)) >= 7"), ["True"])
        self.away.move("node3")
        self.assertEqual(self.once("sum(is_in_time() for _ in range(8)) >= 7"), ["True"])

    def test_a_read_blocks_again_without_its_flag(self):
        self.once("def read_later():\n r, w = os.pipe2(os.O_NONBLOCK)\n"
                  " writer = threading.Timer(0.4, os.write, [w, b'x']); writer.start()\n"
                  " spin(lambda: has_bytes(lambda: os.read(r, 1))), fcntl.fcntl(r, fcntl.F_SETFL, 0)\n"
                  " return os.read(r, 1), writer.join()")
        self.assertEqual(self.once("read_later()"), ["(b'x', None)"])

    def test_a_stranger_ends_a_loop(self):
        sink, child = self.away.run("sink", "child.pid")
        with open(f"/proc/{self.away.pid}/fd/{sink}", "wb", buffering=0) as pipe:
            causes = {"read": lambda: pipe.write(b"x"), "wait": lambda: os.kill(int(child), signal.SIGKILL)}
            for kind, cause in causes.items():
                self.away.send(f"while not probes['{kind}'](): pass")
                stranger = threading.Timer(0.2, cause)  # The loop is to be served by the host by then.
                stranger.start()
                self.assertEqual(self.away.receive(), ["None"])
                stranger.join()


class NullDevice(Case):
    def setUp(self):
        super().setUp()
        self.once("cat('d/f')", "def opened(flags):\n for _ in range(3): os.close(os.open('/dev/null', flags))\n"
                  " return os.open('/dev/null', flags)")

    def test_a_loop_of_redirections_needs_no_home(self):
        self.once("out = os.open(f'out{os.getpid()}', os.O_WRONLY | os.O_CREAT); saved = os.dup(out)",
                  "def turn():\n for flags in os.O_RDONLY, os.O_WRONLY | os.O_CREAT | os.O_TRUNC:\n"
                  "  fd = os.open('/dev/null', flags); os.dup2(fd, out), os.close(fd), os.dup2(saved, out)\n"
                  " os.write(out, b'')")
        self.assertLess(waits_in(self.away, "for _ in range(1000): turn()"), 1000, "each turn would wait three times")

    def test_it_is_like_one_that_home_has_opened(self):
        uses = ["os.write(fd, b'abc')", "os.write(fd, b'')", "os.read(fd, 1)", "os.lseek(fd, 5, 0)", "os.isatty(fd)",
                "fcntl.fcntl(fd, fcntl.F_GETFL)", "os.get_inheritable(fd)", "status(os.fstat(fd))", "os.fsync(fd)",
                "os.readlink(f'/proc/self/fd/{fd}')", "os.ftruncate(fd, 0)", "fcntl.flock(fd, fcntl.LOCK_SH)",
                "os.close(os.dup(fd))"]
        for flags in os.O_RDONLY, os.O_WRONLY | os.O_CREAT | os.O_APPEND, os.O_RDWR | os.O_NONBLOCK:
            for use in uses:
                self.once(f"(fd := opened({flags})) and {use}", "os.close(fd)")
        self.once(f"opened({os.O_WRONLY | os.O_CREAT | os.O_EXCL})", f"opened({os.O_DIRECTORY})")

    def test_a_child_has_it(self):
        self.assertEqual(self.once("fd = opened(os.O_WRONLY); child = os.fork() or os._exit(os.write(fd, b'abc'))",
                                   "os.wait()[1] >> 8"), ["None", "3"])


ALARMS = """
rung = []
signal.signal(signal.SIGALRM, lambda *_: rung.append(time.monotonic()))
def set_timer(*times): return tuple(round(each) for each in signal.setitimer(signal.ITIMER_REAL, *times))
def rings_after(seconds, wait):
    rung.clear()
    began = time.monotonic()
    set_timer(seconds)
    while not rung:
        wait()
    return rung[0] - began >= seconds
"""


class Alarms(Case):
    def setUp(self):
        super().setUp()
        self.once(ALARMS, "signal.alarm(0)")

    def test_a_time_out_around_each_piece_of_work_needs_no_home(self):
        for step in "signal.alarm(5), signal.alarm(0)", "set_timer(5), set_timer(0)", "signal.alarm(5)":
            self.assertLess(waits_in(self.away, f"for _ in range(1000): {step}"), 100, step)

    def test_each_call_returns_the_earlier_setting(self):
        self.assertEqual(self.once("signal.alarm(100), signal.alarm(200), set_timer(300, 7), set_timer(0, 9), "
                                   "set_timer(0.4), signal.alarm(2**31 - 1), signal.alarm(0)"),
                         [repr((0, 100, (200, 0), (300, 7), (0, 0), 1, 2**31 - 1))])
        self.assertEqual(self.once("set_timer(300, 7), [round(t) for t in signal.getitimer(signal.ITIMER_REAL)]"),
                         [repr(((0, 0), [300, 7]))])

    def test_bad_arguments(self):
        self.once("libc = ctypes.CDLL(None, use_errno=True)",
                  "def error(*arguments): return libc.setitimer(0, *arguments), ctypes.get_errno()",
                  "def times(*each): return (ctypes.c_long * 4)(*each)")
        self.once("signal.alarm(50), error(times(0, 0, 1, 10**6), None), error(times(-1, 0, 1, 0), None), "
                  "error(8, None), signal.alarm(0), error(times(0, 0, 60, 0), 8), signal.alarm(0)")

    def test_it_rings_in_a_computation_and_in_a_call(self):
        for seconds in 0.01, 0.3:
            for wait in "int", "signal.pause" if seconds > 0.1 else "os.getppid":
                self.assertEqual(self.once(f"set_timer(0), rings_after({seconds}, {wait})"), ["((0, 0), True)"])

    def test_one_that_was_cancelled_does_not_ring(self):
        self.assertEqual(self.once("set_timer(0.5), set_timer(0) and time.sleep(0.6), rung"), ["((0, 0), None, [])"])

    def test_it_goes_along(self):
        for node in "node3", "home", "node2":
            self.once("signal.alarm(0)", "rung.clear()",
                      "signal.signal(signal.SIGUSR1, lambda *_: rung.append(0)) and None")
            self.away.send("set_timer(1000, 7)", "while not rung: set_timer(1000, 7)", "set_timer(0)[1]")
            self.away.move(node)
            os.kill(self.away.pid, signal.SIGUSR1)
            self.assertEqual(self.away.receive()[2], "7")

    def test_it_outlasts_an_exec(self):
        self.away.send("signal.alarm(0), set_timer(0.3), os.execv('/bin/sleep', ['sleep', '30'])")
        self.assertEqual(self.away.process.wait(), -signal.SIGALRM)


if __name__ == "__main__":
    unittest.main()
