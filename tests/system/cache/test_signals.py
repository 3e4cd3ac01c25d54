# SPDX-License-Identifier: Apache-2.0
"""Which thread takes a signal must not depend on the order in which replies cross a slow link."""
import ctypes
import errno
import os
import re
import select
import signal
import subprocess
import time
import unittest
from pathlib import Path

from workers import Case, Worker, forced_returns, homed, until


class SignalTakers(Case):
    def test_the_first_thread_is_woken_although_others_wait_too(self):
        """Python runs its handlers only in that thread, so Ctrl-C would otherwise do nothing."""
        self.once("import threading; libc = ctypes.CDLL(None); woken = []",
                  "def wait():\n while True: woken.append(libc.poll(None, 0, -1))",
                  "for _ in range(8): threading.Thread(target=wait, daemon=True).start()",
                  "_ = signal.signal(signal.SIGALRM, lambda *_: None)",
                  "def is_woken(): return signal.setitimer(0, 0.03, 0.03), libc.poll(None, 0, 3000) < 0",
                  "all(is_woken()[1] for _ in range(40))", "_ = signal.setitimer(0, 0)", "woken")

    def test_no_child_escapes_a_signal_to_its_group(self):
        for step in range(8):
            worker = self.worker(start_new_session=True)
            self.addCleanup(subprocess.run, ["kill", "-KILL", "--", f"-{worker.pid}"], capture_output=True)
            worker.move("node2")
            worker.send("os.write(1, b'[]\\n'), os.fork(), signal.pause()")
            worker.receive()
            time.sleep(step * 0.002)  # This sweeps the time in which the fork is on its way.
            os.killpg(worker.pid, signal.SIGTERM)
            self.assertTrue(select.select([worker.process.stdout], [], [], 20)[0], "a child keeps the pipe open")
            self.assertEqual(worker.process.wait(), -signal.SIGTERM)

    def test_a_fatal_signal_decides_the_status_although_the_reader_leaves_too(self):
        """Ctrl-C does that to a pipeline."""
        for worker in self.native, self.away:
            worker.run("signal.signal(signal.SIGINT, signal.SIG_DFL)", "signal.signal(signal.SIGPIPE, signal.SIG_DFL)")
            worker.send("os.write(1, bytes(100_000))")
            until(lambda: "pipe_write" in Path(f"/proc/{worker.pid}/wchan").read_text())
            os.kill(worker.pid, signal.SIGINT)
            worker.process.stdout.close()
            self.assertEqual(worker.process.wait(30), -signal.SIGINT)

    def test_no_thread_sees_what_follows_a_fatal_signal(self):
        """An interrupted job would otherwise take the end of its input for success."""
        blocks = "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])"
        for first_thread in "signal.pause()", "os.read(os.pipe()[0], 1)", "reader.join()":
            for place in None, "node2":
                worker = self.worker()
                if place:
                    worker.move(place)
                worker.send("import threading", f"def read(): {blocks}; os.read(0, 1); os.write(1, b'!'); os._exit(0)",
                            "reader = threading.Thread(target=read); reader.start()", first_thread)
                calls = Path(f"/proc/{worker.pid}/task").glob
                until(lambda: any(re.match("0 0x0 0x[0-9a-f]+ 0x1 ", call.read_text()) for call in calls("*/syscall")))
                os.kill(worker.pid, signal.SIGTERM)
                said, _ = worker.process.communicate(timeout=30)
                self.assertEqual((said, worker.process.returncode), ("", -signal.SIGTERM), (first_thread, place))

    def test_a_fatal_signal_to_another_thread_comes_before_the_exit(self):
        for worker in self.native, self.away:
            worker.run("import threading; reader = threading.Thread(target=os.read, args=(os.pipe()[0], 1))",
                       "reader.start()")
            [tid] = worker.run("reader.native_id")
            until(lambda: Path(f"/proc/{tid}/syscall").read_text().startswith("0 "))
            worker.send("signal.pthread_kill(reader.ident, signal.SIGTERM)", "os._exit(0)")
            self.assertEqual(worker.process.wait(30), -signal.SIGTERM)

    def test_no_thread_exits_while_another_goes_home_to_dump_core(self):
        """Their input ends after the crash. Which thread runs first at home is a race, so there are several."""
        for _ in range(4):
            worker = Worker(self.root)
            self.addCleanup(worker.close)
            if worker.run("resource.setrlimit(resource.RLIMIT_CORE, (1 << 16, 1 << 16))") != ["None"]:
                self.skipTest("core dumps are forbidden here")
            worker.run("import threading; libc = ctypes.CDLL(None); large = b'x' * (8 << 20)")
            worker.move("node2")
            worker.send("for _ in range(4): threading.Thread(target=lambda: (os.read(0, 1), os._exit(0))).start()",
                        "threading.Thread(target=libc.abort).start()", "os.read(0, 1)", "os._exit(0)")
            until(lambda: forced_returns(worker.pid))
            worker.process.communicate(timeout=30)
            self.assertEqual(worker.process.returncode, -signal.SIGABRT)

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

    def test_a_signal_ends_a_write_that_is_long_on_its_way(self):
        """Its abort comes first, each time that it is sent."""
        self.assertEqual(self.once("libc = ctypes.CDLL(None, use_errno=True); data = bytes(16 << 20)",
                                   "full = os.pipe()[1]", "os.write(full, bytes(65536))",
                                   "_ = signal.signal(signal.SIGALRM, lambda *_: None)",
                                   "_ = signal.setitimer(0, 0.02, 0.02); result = libc.write(full, data, len(data))",
                                   "_ = signal.setitimer(0, 0)", "result")[-1], "-1")


class KilledWriters(Case):
    def start_writer(self, *steps):
        writer = self.worker()
        writer.move("node2")
        Path("out").write_text("")
        writer.send("fd = os.open('out', os.O_WRONLY)", "def put(): os.write(fd, bytes(4096))", *steps)
        return writer

    def test_a_file_that_is_truncated_at_once_stays_empty(self):
        """A script does that after `timeout`. A write that has begun may land behind it, as it may natively."""
        def final_size(ending):
            writer = self.start_writer("signal.signal(signal.SIGINT, signal.SIG_DFL)",
                                       "while True: put(); sum(range(5_000))").process
            until(lambda: os.path.getsize("out") > 2_000_000)
            writer.send_signal(ending)
            os.truncate("out", 0)
            self.assertEqual(writer.wait(30), -ending)
            return os.path.getsize("out")
        sizes = [final_size(ending) for ending in (signal.SIGTERM, signal.SIGINT) * 5]
        self.assertGreaterEqual(sizes.count(0), 7, sizes)

    def test_nothing_is_lost_otherwise(self):
        """The timer expires before such writes are due. On a busy machine it may do so before they are made."""
        def final_size():
            writer = self.start_writer("put(); signal.setitimer(0, 0.03); put(); put()", "while True: pass").process
            self.assertEqual(writer.wait(30), -signal.SIGALRM)
            return os.path.getsize("out")
        self.assertTrue(any(final_size() == 3 * 4096 for _ in range(10)), "each time a write was lost")

    def test_a_survivor_goes_on_writing_behind_the_end(self):
        """Logs are rotated in this way. Each record tells when the write before it began."""
        for survive in ("signal.signal(1, lambda *_: None)", "signal.signal(1, signal.SIG_IGN)",
                        "signal.pthread_sigmask(signal.SIG_BLOCK, [1])"):
            writer = self.start_writer(survive, """
before = 0
while True: now = time.monotonic(); os.write(fd, b'%63.6f\\n' % before); before = now; sum(range(2_000))""")
            until(lambda: os.path.getsize("out") > 100_000)
            size = os.path.getsize("out")
            os.truncate("out", 0)
            truncated_at = time.monotonic()
            writer.process.send_signal(signal.SIGHUP)
            until(lambda: os.path.getsize("out") > size + 500_000)
            writer.close()
            records = Path("out").read_bytes().lstrip(b"\0")
            self.assertNotIn(0, records, survive)
            self.assertLess(float(records[:64]), truncated_at, survive)


class Stops(Case):
    def pair(self, *steps):
        """The alarm ends a worker that hangs."""
        workers = self.worker(process_group=0), self.worker(process_group=0)
        for worker in workers:
            worker.run("libc = ctypes.CDLL(None, use_errno=True); signal.alarm(60)", *steps)
        workers[1].move("node2")
        return workers

    def stop(self, worker, number):
        os.kill(worker.pid, number)
        until(lambda: os.waitpid(worker.pid, os.WUNTRACED | os.WNOHANG)[0])

    def test_a_suspended_job_is_expelled_on_request(self):
        worker = self.pair("x = 7")[1]
        self.stop(worker, signal.SIGTSTP)
        self.addCleanup(homed, {"op": "set", "block": False}, "node2")
        answer = homed({"op": "expel", "include_stopped": True}, "node2")
        self.assertTrue(answer["ok"], answer)
        self.away.place = worker.place = "node1"
        until(lambda: os.waitpid(worker.pid, os.WUNTRACED | os.WNOHANG)[0])
        worker.check_place()
        os.kill(worker.pid, signal.SIGCONT)
        self.assertEqual(worker.run("x"), ["7"])
        homed({"op": "set", "block": False}, "node2")
        until(lambda: homed({"op": "migrate", "pid": self.native.pid, "to": "node2"})["ok"])  # Home has heard of it.

    def test_a_sigtstp_right_behind_the_end_of_a_sigstop(self):
        for worker in self.pair():
            for _ in range(3):
                self.stop(worker, signal.SIGSTOP)
                time.sleep(0.6)  # homed looks for stops four times a second.
                os.kill(worker.pid, signal.SIGCONT)
                self.stop(worker, signal.SIGTSTP)
                os.kill(worker.pid, signal.SIGCONT)
                worker.run()

    def test_a_sigcont_for_a_signalfd_right_behind_a_sigtstp(self):
        for worker in self.pair("signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCONT])",
                                "fd = libc.signalfd(-1, (1 << signal.SIGCONT - 1).to_bytes(128, 'little'), 0)"):
            for _ in range(5):
                os.kill(worker.pid, signal.SIGTSTP)
                until(lambda: "ShdPnd:\t0000000000000000" in Path(f"/proc/{worker.pid}/status").read_text())
                os.kill(worker.pid, signal.SIGCONT)
                worker.send("os.read(fd, 128)[0]")
                self.assertTrue(select.select([worker.process.stdout], [], [], 20)[0], "it has stayed stopped")
                self.assertEqual(worker.receive(), [str(int(signal.SIGCONT))])

    def test_the_same_if_the_job_has_suspended_itself(self):
        """The signal to its group comes from home, although it names the guest as its sender."""
        _, worker = self.pair("signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCONT])",
                              "fd = libc.signalfd(-1, (1 << signal.SIGCONT - 1).to_bytes(128, 'little'), 0)")
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, process_group=worker.pid) as sibling:
            worker.send("os.kill(0, signal.SIGTSTP)", "os.read(fd, 128)[0]")
            os.waitpid(sibling.pid, os.WUNTRACED)
            until(lambda: "ShdPnd:\t0000000000000000" in Path(f"/proc/{worker.pid}/status").read_text())
            os.killpg(worker.pid, signal.SIGCONT)
            self.assertTrue(select.select([worker.process.stdout], [], [], 20)[0], "it has stayed stopped")

    def test_its_own_stop_discards_an_unread_sigcont(self):
        for worker in self.pair("signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCONT]); seen = []",
                                "fd = libc.signalfd(-1, (1 << signal.SIGCONT - 1).to_bytes(128, 'little'), 0)",
                                "signal.signal(signal.SIGTSTP, lambda *_: seen.append(1))"):
            os.kill(worker.pid, signal.SIGTSTP)
            until(lambda: worker.run("seen") == ["[1]"])
            os.kill(worker.pid, signal.SIGCONT)
            worker.send("signal.signal(signal.SIGTSTP, signal.SIG_DFL)", "signal.raise_signal(signal.SIGTSTP)")
            until(lambda: os.waitpid(worker.pid, os.WUNTRACED | os.WNOHANG)[0])

    def test_short_stops_do_not_put_off_a_time_out(self):
        """cpulimit makes such stops. A wait that started over at each would never end."""
        for worker in self.pair("import select, threading"):
            worker.send("waiter = threading.Thread(target=select.epoll().poll, args=[1]); waiter.start()",
                        "waiter.join()")
            until(lambda: any(each.read_text().startswith("232 ")
                              for each in Path(f"/proc/{worker.pid}/task").glob("*/syscall")))
            for _ in range(40):  # These take at least twice as long as the wait.
                self.stop(worker, signal.SIGSTOP)
                os.kill(worker.pid, signal.SIGCONT)
                if select.select([worker.process.stdout], [], [], 0.05)[0]:
                    break
            else:
                self.fail("the wait has not ended")

    def test_a_futex_wait_that_was_moved_and_stopped_leaves_no_deadline(self):
        worker = self.worker(process_group=0)
        worker.run("libc = ctypes.CDLL(None, use_errno=True); word = ctypes.c_int()",
                   "signal.signal(signal.SIGUSR1, lambda *_: None)",
                   "def wait(time): return libc.syscall(202, ctypes.byref(word), 128, 0, time), ctypes.get_errno()")
        worker.send("wait((ctypes.c_long * 2)(2, 0))", "wait(None)")
        in_futex = Path(f"/proc/{worker.pid}/syscall")
        until(lambda: in_futex.read_text().startswith("202 "))
        worker.move("node2")
        self.stop(worker, signal.SIGTSTP)
        os.kill(worker.pid, signal.SIGCONT)
        time.sleep(2.5)  # Any call that told of the first wait's end would also clear its deadline.
        worker.move("home")
        until(lambda: re.match(r"0 |202 \S+ 0x80 0x0 0x0 ", in_futex.read_text()))
        os.kill(worker.pid, signal.SIGUSR1)
        self.assertEqual(worker.receive(), [f"(-1, {errno.ETIMEDOUT})", f"(-1, {errno.EINTR})"])


if __name__ == "__main__":
    unittest.main()
