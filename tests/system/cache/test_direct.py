# SPDX-License-Identifier: Apache-2.0
"""Calls that libomig.so makes without a trap: small writes, streams, realpath, raise, CPU clocks and getrusage."""
import os
import random
import signal
import sys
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


class Streams(Direct):
    """The worker at home shows what glibc itself leaves in the buffers and the files."""

    COPY = """
import random, zlib
libc, buffer, name = ctypes.CDLL(None), ctypes.create_string_buffer(40000), b'out%d' % os.getpid()
libc.fopen.restype = ctypes.c_void_p
def copy(seed, mode, sizes, others):
    chance, seen = random.Random(seed), []
    source, target = ctypes.c_void_p(libc.fopen(b'in', b'r')), ctypes.c_void_p(libc.fopen(name, mode))
    while not libc.feof(source):
        unit, size = chance.choice([1, 4]), chance.choice(sizes)
        got = chance.choice([libc.fread, libc.fread_unlocked])(buffer, unit, size // unit, source)
        seen += [chance.choice([libc.fwrite, libc.fwrite_unlocked])(buffer, unit, got, target), libc.__fpending(target)]
        if chance.random() < others:
            either = chance.choice([source, target])
            seen.append(chance.choice([
                lambda: libc.ftell(either), lambda: libc.fseek(either, ctypes.c_long(-9), os.SEEK_CUR),
                lambda: os.lseek(libc.fileno(either), 0, os.SEEK_CUR), lambda: libc.fflush(target),
                lambda: libc.ungetc(7, source), lambda: libc.fputc(libc.fgetc(source), target)])())
    return libc.fclose(source), libc.fclose(target), zlib.crc32(repr(seen).encode())
"""

    def setUp(self) -> None:
        super().setUp()
        Path("in").write_bytes(random.Random(1).randbytes(8_000_003))
        self.once(self.COPY)

    def test_they_are_seldom_trapped(self) -> None:
        probe = "[os.pwrite(out, os.pread(fd, 1, at), at) for at in range(100)]"
        self.away.run("fd, out = os.open('in', os.O_RDONLY), os.open(name, os.O_WRONLY | os.O_CREAT)")
        if self.away.calls_home_for(probe) > 50:
            self.skipTest("this file system is not cached")
        for size in (3000, 4096, 8000):  # Either direction takes about 1950 calls.
            self.assertTrue(any(self.traps_for(f"copy(0, b'w+', [{size}], 0)") < 1500 for _ in range(5)), size)
        lines = "[(libc.fputs(b'%d' % n, log), libc.fflush(log), libc.__fpending(log)) for n in range(3000)]"
        self.once("log = ctypes.c_void_p(libc.fopen(name, b'w'))", lines, "libc.ftell(log)", "cat(name)")
        self.assertTrue(any(self.traps_for(lines) < 1500 for _ in range(5)))

    def test_buffers_and_offsets_are_as_at_home(self) -> None:
        seed = int(os.environ.get("OMIG_TEST_SEED", random.randrange(1 << 30)))
        print(f"OMIG_TEST_SEED={seed}", file=sys.stderr)
        for mode, sizes in (("w", [1024, 4096, 8192]), ("w+", [0, 1, 700, 4608, 9000]), ("a", [999] * 50 + [40000])):
            self.once(f"copy({seed}, b'{mode}', {sizes}, 0.02)", "cat(name)")

    def test_only_a_read_through_the_buffer_gives_an_orientation(self) -> None:
        self.once("stream = ctypes.c_void_p(libc.fopen(b'in', b'r'))",
                  "[(libc.fread(buffer, 1, n, stream), libc.fwide(stream, 0)) for n in [4096] * 203 + [5000, 4096]]")

    def test_a_read_stops_at_an_end_or_error_that_does_not_repeat(self) -> None:
        """A signal's EINTR is such an error. The socket gets the number of a file that has been delegated."""
        self.once("import socket", "ours, theirs = socket.socketpair(type=socket.SOCK_DGRAM)",
                  "stream = ctypes.c_void_p(libc.fopen(b'in', b'r'))",
                  "{libc.fread(buffer, 1, 1024, stream) for _ in range(800)}",
                  "os.dup2(ours.fileno(), libc.fileno(stream))", "theirs.send(b''), theirs.send(bytes(8192))",
                  "libc.fread(buffer, 1, 8192, stream), libc.feof(stream)")

    def test_a_newline_flushes_a_stream_that_has_become_line_buffered(self):
        """libomig.so does this at home too, so the worker there is no model."""
        steps = ("libc = ctypes.CDLL(None); libc.fopen.restype = ctypes.c_void_p",
                 "stream = ctypes.c_void_p(libc.fopen(b'lines', b'w'))",
                 "libc.fputs(b'a', stream), libc.fputs(b'b', stream)", "libc.setlinebuf(stream)",
                 r"libc.fwrite_unlocked(b'\n', 1, 1, stream)", "os.stat('lines').st_size")
        self.assertEqual(self.away.run(*steps)[-1], "3")


class RealPaths(Direct):
    REAL = """
libc = ctypes.CDLL(None, use_errno=True)
libc.realpath.restype = ctypes.c_char_p
def allocated(path):
    ctypes.set_errno(0)
    return libc.realpath(path and path.encode(), None), ctypes.get_errno()
def real(path):
    buffer = ctypes.create_string_buffer(4096)
    ctypes.set_errno(0)
    return libc.realpath(path and path.encode(), buffer), buffer.value, ctypes.get_errno()
"""

    def test_a_path_takes_one_trap(self):
        self.once(self.REAL)
        for name in ("f", "absent"):
            for call in ("real", "allocated"):
                self.assertLess(self.traps_for(f"for _ in range(200): {call}('{self.root}/d/e/../{name}')"), 300)

    def test_results_buffers_and_errors_are_native(self):
        links = {"up": "..", "far": self.root / "d/e", "dangling": "absent/x", "loop": "loop", "file": "f", "top": "/"}
        for name, target in links.items():
            Path("d", name).symlink_to(target)
        names = [*links, "", ".", "..", "d", "e", "f", "absent", "x" * 300]
        paths = [f"{self.root}/d/{first}/{second}{end}" for first in names for second in names for end in ("", "/.")]
        self.once(self.REAL)
        others = [None, "", "/", "//", "/..", "/absent", "d/f", "/proc/1"]
        self.same(*(f"real({path!r}), allocated({path!r})" for path in paths + others))
        Path("d/e").rename("d/absent")
        self.once(*(f"real({path!r})" for path in paths))


class ScratchFiles(Direct):
    """pytest captures output in this way."""
    CAPTURE = """
import tempfile
scratch = tempfile.TemporaryFile(buffering=0)
def taken(): scratch.seek(0); text = scratch.read(); scratch.seek(0); scratch.truncate(); return text
def child(): return os.waitpid(os.fork() or os._exit(scratch.write(b'child')), 0)[1]
"""

    def test_most_calls_need_no_answer_after_a_move(self):
        self.once(self.CAPTURE)
        self.away.move("node3")
        self.assertLess(self.away.calls_home_for("for _ in range(100): taken()"), 450)

    def test_others_move_the_offset(self):
        self.once(self.CAPTURE)
        for _ in range(3):
            self.once("[taken() for _ in range(50)]", "scratch.write(b'own')", "taken()", "scratch.seek(2)", "child()",
                      "scratch.tell()", "scratch.seek(2)", "scratch.read()", "taken()")


class RaisedSignals(Direct):
    def setUp(self):
        super().setUp()
        self.once("taken = []", "signal.signal(signal.SIGUSR1, lambda number, _: taken.append(number))")

    def test_they_are_seldom_trapped(self):
        self.assertLess(self.traps_for("for _ in range(2000): signal.raise_signal(signal.SIGUSR1)"), 100)
        self.assertEqual(self.away.run("len(taken)"), ["2000"])

    def test_moves_lose_and_repeat_none(self):
        self.away.run("done, raised = [], 0", "signal.signal(signal.SIGUSR2, lambda *_: done.append(1))")
        self.away.send("while not done: signal.raise_signal(signal.SIGUSR1); raised += 1",
                       "len(taken) == raised > 0, signal.pthread_sigmask(signal.SIG_BLOCK, [])")
        for node in ("node3", "home", "node2", "node3"):
            self.away.move(node)
        os.kill(self.away.pid, signal.SIGUSR2)
        self.assertEqual(self.away.receive()[1], "(True, set())")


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

    def test_neither_user_nor_system_time_goes_back_in_a_move(self):
        self.away.run(self.CLOCKS, "done, losses = [], []", "signal.signal(signal.SIGUSR1, lambda *_: done.append(1))",
                      "def parts(): return usage()[:2] + os.times()[:2]", """
def watch(before):
    while not done:
        now = parts()
        losses.extend((part, a, b) for part, (a, b) in enumerate(zip(before, now)) if b < a)
        before = now
""")
        self.away.send("watch(parts())", "losses")
        for node in ("node3", "home", "node2") * 8:
            self.away.move(node)
        os.kill(self.away.pid, signal.SIGUSR1)
        self.assertEqual(self.away.receive()[1], "[]")

    def test_the_childrens_usage_is_seldom_trapped_and_follows_each_wait(self):
        self.away.run(self.CLOCKS, "def children(): return [resource.getrusage(-1)[:7] for _ in range(3)][-1]",
                      "def wait_for(work): return os.waitpid(os.fork() or os._exit(work()), 0)[1]")
        self.assertLess(self.traps_for("for _ in range(700): usage(), children()"), 600)
        self.assertEqual(self.away.run("a = children(); wait_for(lambda: 0); b = children()", "b[6] > a[6]",
                                       "wait_for(lambda: any(children()))",
                                       "children(); failure = ctypes.CDLL(None).getrusage(-1, 8)", "failure"),
                         ["None", "True", "0", "None", "-1"])

    def test_faults_and_peak_memory_show_at_once(self):
        self.assertEqual(self.once(self.CLOCKS, "usage(); a = usage(); memory = b'x' * (64 << 20); b = usage()",
                                   "b.ru_minflt > a.ru_minflt > 100, b.ru_maxrss > 65536 > a.ru_maxrss")[-1],
                         "(True, True)")


if __name__ == "__main__":
    unittest.main()
