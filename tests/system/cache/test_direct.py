# SPDX-License-Identifier: Apache-2.0
"""Calls that libomig.so makes without a trap: small writes to a file, CPU clocks and getrusage."""
import signal
import unittest
from pathlib import Path

from workers import Case

LOG = """
import threading
name = f'log{os.getpid()}'
out = os.open(name, os.O_WRONLY | os.O_CREAT)
def log(count=400, tag='line', to=out):
    return sum(os.write(to, f'{tag} {i}\\n'.encode()) for i in range(count))
"""


def lines(count, tag="line"):
    return [f"{tag} {i}" for i in range(count)]


class Direct(Case):
    def traps_for(self, step):
        before = self.away.counts()
        self.away.run(step)
        after = self.away.counts()
        return sum(after[kind] - before[kind] for kind in ("calls", "calls_local"))


class WriteChannels(Direct):
    def setUp(self):
        super().setUp()
        self.once(LOG)

    def logged(self):
        return Path(f"log{self.away.pid}").read_text().splitlines()

    def test_small_writes_are_seldom_trapped(self):
        if self.away.calls_home_for("log(100)") > 50:
            self.skipTest("writes to this file system are not posted")
        self.assertLess(self.traps_for("log(20000)"), 5000)
        self.assertEqual(self.logged(), lines(100) + lines(20000))

    def test_every_other_call_finds_them_done(self):
        for step in ("os.fstat(out).st_size", "os.stat(name).st_size", "cat(name)", "os.lseek(out, 0, os.SEEK_CUR)",
                     "os.lseek(out, 7, os.SEEK_SET)", "os.ftruncate(out, 99)", "os.pwrite(out, b'abc', 5)",
                     "os.write(out, bytes(70000))", "log(50, 'twin', os.dup(out))",
                     "ctypes.CDLL(None).write(out, None, 5)", "fcntl.fcntl(out, fcntl.F_SETFL, os.O_APPEND)",
                     "os.dup2(os.open(name + 'b', os.O_WRONLY | os.O_CREAT), out)", "cat(name + 'b')",
                     "resource.setrlimit(resource.RLIMIT_FSIZE, (10, 10))"):
            self.once("log()", step, "log()", "cat(name)")

    def test_the_number_is_used_for_another_file(self):
        self.once("log()", "os.close(out)", "log()", "os.open('d/f', os.O_RDONLY)", "log()", "cat(name)")

    def test_a_child_does_not_write_into_its_parents_channel(self):
        self.once("log()", "if not os.fork(): os.dup2(os.open('/dev/null', os.O_WRONLY), out); log(); os._exit(0)",
                  "log()", "os.wait()[1]", "cat(name)")

    def test_a_crash_loses_none(self):
        self.away.send("resource.setrlimit(resource.RLIMIT_CORE, (0, 0))", "log(), ctypes.string_at(0)")
        self.assertEqual(self.away.process.wait(30), -signal.SIGSEGV)
        self.assertEqual(self.logged(), lines(400))

    def test_threads_lose_none_in_moves(self):
        self.away.run("counts, done = {}, False",
                      "def work(tag):\n while not done: counts[tag] = counts.get(tag, 0) + 1; log(200, tag)",
                      "threads = [threading.Thread(target=work, args=tag) for tag in 'ab']",
                      "for thread in threads: thread.start()")
        for node in ("node3", "home", "node2", "node3"):
            self.away.move(node)
            self.away.run("start = counts.get('a', 0)", "while counts.get('a', 0) < start + 3: os.sched_yield()")
        counts = self.away.run("done = True", "for thread in threads: thread.join()", "counts['a']", "counts['b']")
        for tag, count in zip("ab", counts[2:]):
            self.assertTrue([line for line in self.logged() if line[0] == tag] == lines(200, tag) * int(count))


class CpuClocks(Direct):
    CLOCKS = """
def trapped(clock):
    value = (ctypes.c_long * 2)()
    ctypes.CDLL(None).syscall(228, clock, value)
    return value[0] * 10**9 + value[1]
def usage(): return resource.getrusage(resource.RUSAGE_SELF)
def agree():
    rounded = lambda: sum(usage()[:2]) * 1e9
    return all(trapped(2) <= time.process_time_ns() <= trapped(2) and trapped(3) <= time.thread_time_ns() <= trapped(3)
               and trapped(2) - 5000 <= rounded() <= rounded() + 5000 <= trapped(2) + 5000 for _ in range(20))
"""

    def test_they_are_seldom_trapped(self):
        self.away.run(self.CLOCKS)
        self.assertLess(self.traps_for("for _ in range(2000): time.process_time(), time.thread_time(), usage()"), 600)

    def test_they_agree_with_trapped_calls_in_threads_and_children_and_after_moves(self):
        self.once(self.CLOCKS, "import concurrent.futures")
        for node in ("node3", "node2"):
            self.away.move(node)
            self.assertEqual(self.once("agree()", "with concurrent.futures.ThreadPoolExecutor() as pool: "
                                       "result = pool.submit(agree).result()", "result",
                                       "os.waitpid(os.fork() or os._exit(time.process_time_ns() > trapped(2)), 0)[1]"),
                             ["True", "None", "True", "0"])

    def test_faults_and_peak_memory_show_at_once(self):
        self.assertEqual(self.once(self.CLOCKS, "usage(); a = usage(); memory = b'x' * (64 << 20); b = usage()",
                                   "b.ru_minflt > a.ru_minflt > 100, b.ru_maxrss > 65536 > a.ru_maxrss")[-1],
                         "(True, True)")


if __name__ == "__main__":
    unittest.main()
