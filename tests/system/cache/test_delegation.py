# SPDX-License-Identifier: Apache-2.0
"""Calls on cached files that libomig.so answers from the delegation area."""
import os
import random
import signal
import subprocess
import sys
import unittest
from pathlib import Path

from test_direct import Direct
from workers import until

RACING_READS = Path(__file__).resolve().with_name("racing_reads.c")


class Reader(Direct):
    def setUp(self) -> None:
        super().setUp()
        self.data = random.Random(1).randbytes(2_000_003)
        Path("in").write_bytes(self.data)
        self.once("import zlib", "fd = os.open('in', os.O_RDONLY)",
                  "def take(count=100, size=50): return zlib.crc32(b''.join(os.read(fd, size) for _ in range(count)))")

    def skip_unless_cached(self) -> None:
        if self.away.calls_home_for("[os.pread(fd, 1, at) for at in range(100)]") > 50:
            self.skipTest("new files of this file system are not cached")

    def assert_offset_after_crash(self, reads: str, offset: int) -> None:
        code = f"import ctypes, os; {reads}; ctypes.string_at(0)"
        script = 'ulimit -c 0; exec <in; "$0" run -n node2 -- "$1" -Sc "$2"; head -c 20'
        done = subprocess.run(["sh", "-c", script, os.environ["OMCTL"], sys.executable, code], capture_output=True)
        self.assertEqual(done.stdout, self.data[offset:][:20])

    def assert_results_under_moves(self, step: str, right: str) -> None:
        """The step adds its results to the set `seen`, again and again while the program moves."""
        self.away.run(f"right = {right}", "done, seen = [], set()",
                      "signal.signal(signal.SIGUSR1, lambda *_: done.append(1))")
        self.away.send(f"while not (done and seen): {step}", "seen == right")
        for node in ("node3", "home", "node2", "node3"):
            self.away.move(node)
        os.kill(self.away.pid, signal.SIGUSR1)
        self.assertEqual(self.away.receive()[1], "True")


class DelegatedReads(Reader):
    def test_small_reads_are_seldom_trapped(self) -> None:
        self.skip_unless_cached()
        self.assertLess(self.traps_for("take(20000)"), 5000)
        # Each frame of an encoder takes one trap, for its output's offset.
        self.once("os.lseek(fd, 0, os.SEEK_SET)", "out = os.open(f'out{os.getpid()}', os.O_RDWR | os.O_CREAT)")
        frames = "[(take(4), os.lseek(out, 0, os.SEEK_CUR), os.write(out, b'frame')) for _ in range(2000)]"
        self.once(frames)
        self.assertLess(self.traps_for(frames), 3500)

    def test_that_holds_for_a_program_that_arrives_with_threads(self) -> None:
        self.skip_unless_cached()
        self.once("import threading", "threading.Thread(target=threading.Event().wait, daemon=True).start()")
        self.away.move("node3")
        self.assertLess(self.traps_for("take(20000)"), 5000)

    def test_threads_that_read_and_skip_get_each_record_once(self) -> None:
        Path("records").write_bytes(b"".join(b"%08d" % number for number in range(120_000)))
        self.once("from concurrent.futures import ThreadPoolExecutor", "fd = os.open('records', os.O_RDONLY)",
                  "def step(n): return int(os.read(fd, 8)) if n % 50 else os.lseek(fd, 8, os.SEEK_CUR) // 8 - 1",
                  "parts = list(ThreadPoolExecutor(4).map(lambda n: [*map(step, range(n))], [30_000] * 4))",
                  "[part == sorted(part) for part in parts]", "sorted(sum(parts, [])) == [*range(120_000)]")

    def test_every_other_call_finds_the_offset(self) -> None:
        for step in ("os.lseek(fd, 7, os.SEEK_SET)", "take(1, 70000)", "take(9, 16001)", "os.read(os.dup(fd), 9)",
                     "os.readv(fd, [bytearray(5)])", "os.write(fd, b'x')", "ctypes.CDLL(None).read(fd, None, 5)",
                     "open(f'/proc/self/fdinfo/{fd}').readline()", "os.read(fd, 0)",
                     "mmap.mmap(fd, 9, mmap.MAP_PRIVATE)[:]", "os.lseek(fd, -4001, os.SEEK_END)"):
            self.once("take()", step, "take()", "os.lseek(fd, 0, os.SEEK_CUR)")

    def test_the_number_is_used_for_another_file(self) -> None:
        self.once("take()", "os.close(fd)", "take()", "os.open('in', os.O_RDONLY)", "other = os.open('d/f', 0)",
                  "take()", "os.dup2(other, fd)", "take()")

    def test_a_child_shares_the_offset(self) -> None:
        self.once("take()", "os.waitpid(os.fork() or os._exit(take() % 256), 0)[1]", "take()")

    def test_a_change_shows_after_a_signal(self) -> None:
        self.away.run("signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])",
                      "out = os.open('ready', os.O_WRONLY | os.O_CREAT)")
        self.away.send("take(), os.write(out, b'x'), signal.sigwait([signal.SIGUSR1])", "os.read(fd, 3)")
        until(lambda: os.path.getsize("ready"))
        with open("in", "r+b") as file:
            os.pwrite(file.fileno(), b"new", 5000)
        os.kill(self.away.pid, signal.SIGUSR1)
        self.assertEqual(self.away.receive()[1], "b'new'")

    def test_a_change_reaches_a_slow_reader_that_hears_nothing(self) -> None:
        """It would take minutes to use up what its window holds."""
        self.away.run("out = os.open('ready', os.O_WRONLY | os.O_CREAT)",
                      "def follow():\n while os.read(fd, 4) != bytes(4): sum(range(3_000_000))")
        self.away.send("take(3000), os.write(out, b'x'), follow()")
        until(lambda: os.path.getsize("ready"))
        with open("in", "r+b") as file:
            file.write(bytes(len(self.data)))
        self.assertTrue(self.away.receive()[0].endswith("1, None)"))

    def test_a_crash_leaves_the_offset_to_the_parent(self) -> None:
        self.assert_offset_after_crash("[os.read(0, 50) for _ in range(999)]", 999 * 50)

    def test_moves_lose_and_repeat_nothing(self) -> None:
        self.assert_results_under_moves("os.lseek(fd, 0, 0); seen.add(take(40001))", right="{take(50000)}")


class DelegatedSeeks(Reader):
    def setUp(self) -> None:
        super().setUp()
        self.skip_unless_cached()
        self.once("def look(at, size=4096): return os.lseek(fd, at, os.SEEK_SET), zlib.crc32(os.read(fd, size))",
                  "def hop(times=30): return {look(at) for _ in range(times) for at in (57844, 610880, 360, 1999000)}")

    def test_a_reader_that_returns_to_a_few_places_is_seldom_trapped(self) -> None:
        self.once("sorted(hop())")
        self.assertLess(self.traps_for("hop(2500)"), 5000)

    def test_preads_are_seldom_trapped_and_leave_the_offset_alone(self) -> None:
        scan = "zlib.crc32(b''.join(os.pread(fd, 100, at) for at in range(0, 2_000_100, 100)))"
        self.once("take()", scan, "take()")
        self.assertLess(self.traps_for(scan), 5000)
        for step in ("os.pread(fd, 9, -1)", "os.pread(fd, 9, 2**63 - 2)", "os.pread(fd, 0, 360)",
                     "ctypes.CDLL(None).pread(fd, None, 5, 360)"):
            self.once("sorted(hop())", step)

    def test_a_shells_loop_over_lines_is_seldom_trapped(self) -> None:
        line = "os.isatty(fd), os.lseek(fd, 0, os.SEEK_CUR), os.read(fd, 4096)[:9], os.lseek(fd, -4000, os.SEEK_CUR)"
        self.once(f"zlib.crc32(repr([({line}) for _ in range(5000)]).encode())")
        self.assertLess(self.traps_for(f"for _ in range(5000): {line}"), 5000)

    def test_random_seeks_and_reads_have_native_results(self) -> None:
        seed = int(os.environ.get("OMIG_TEST_SEED", 1))
        print("seed", seed, file=sys.stderr)
        self.once(f"import random; chance = random.Random({seed})", f"""
places = [0, {len(self.data)}, *chance.sample(range({len(self.data)}), 20)]
def step():
    kind, size = chance.random(), chance.choice((1, 30, 4096, 4096, 20000, 150000))
    if kind < 0.4: return zlib.crc32(os.read(fd, size))
    if kind < 0.6: return zlib.crc32(os.pread(fd, size, chance.choice(places) + chance.randrange(5000)))
    whence, near = chance.randrange(3), chance.choice((0, 0, chance.randrange(-5000, 5000)))
    try: return os.lseek(fd, near + (chance.choice(places) if whence == os.SEEK_SET else 0), whence)
    except OSError as error: return error.strerror
""", *["zlib.crc32(repr([step() for _ in range(1000)]).encode())"] * 20)

    def test_every_other_call_finds_the_offset(self) -> None:
        for step in ("os.read(os.dup(fd), 9)", "os.readv(fd, [bytearray(5)])", "os.lseek(fd, 5, os.SEEK_DATA)",
                     "open(f'/proc/self/fdinfo/{fd}').readline()", "os.lseek(fd, -10, os.SEEK_CUR)",
                     "os.lseek(fd, 0, -1)", "os.lseek(fd, 2**63 - 1, os.SEEK_END)", "os.lseek(fd, 2**40, os.SEEK_SET)",
                     "os.waitpid(os.fork() or os._exit(os.read(fd, 1)[0]), 0)[1]"):
            self.once("sorted(hop())", "os.lseek(fd, 7, os.SEEK_SET)", step, "take(2)", "os.lseek(fd, 0, os.SEEK_CUR)")

    def test_places_that_are_gigabytes_apart(self) -> None:
        with open("large", "wb") as file:
            for number in range(9):
                os.pwrite(file.fileno(), b"place %d" % number, number << 29)
        self.once("fd = os.open('large', os.O_RDONLY)",
                  "sorted({look(n << 28, 9) for _ in range(40) for n in (0, 2, 1, 16, 4, 14, 3)})")

    def test_another_file_or_version_does_not_show_the_old_bytes(self) -> None:
        Path("other").write_bytes(self.data[::-1])
        self.once("sorted(hop())", "os.close(fd)", "fd = os.open('other', os.O_RDONLY)", "sorted(hop())")
        Path("other").write_bytes(self.data)
        self.once("sorted(hop())")

    def test_a_change_reaches_a_poller_that_hears_nothing(self) -> None:
        self.away.run("out = os.open('ready', os.O_WRONLY | os.O_CREAT)")
        self.away.send("old = hop(); os.write(out, b'x')", "while hop(1) == old: pass")
        until(lambda: os.path.getsize("ready"))
        with open("in", "r+b") as file:
            os.pwrite(file.fileno(), b"new", 610880)
        self.assertEqual(self.away.receive(), ["None", "None"])

    def test_a_crash_leaves_the_offset_to_the_parent(self) -> None:
        self.assert_offset_after_crash("[(os.lseek(0, n % 9, 0), os.read(0, 50)) for n in range(999)]", 998 % 9 + 50)

    def test_moves_lose_no_seek(self) -> None:
        self.assert_results_under_moves("seen |= hop()", right="hop(1)")


class Delegated(Direct):
    """The steps of one request follow each other without news, so the library can answer them."""

    HELPERS = """
libc = ctypes.CDLL(None, use_errno=True)
name, buffer = os.path.abspath('d/f'), ctypes.create_string_buffer(144)
def call(function, *arguments):
    ctypes.set_errno(0)
    return libc[function](*arguments), ctypes.get_errno()
def load():
    with open(name, 'rb') as file: return file.read()
def fresh():
    for _ in range(200): load()
    return os.open(name, os.O_RDONLY)
"""

    def setUp(self) -> None:
        super().setUp()
        self.once(self.HELPERS, "load()")
        if self.away.calls_home_for("os.close(fresh())") > 100:
            self.skipTest("new files of this file system are not cached")
        if self.native.run("hasattr(libc, '_dl_find_object')") != ["True"]:
            self.skipTest("this takes glibc 2.35")

    def change_while_it_waits(self, before: str, wait: str, after: str) -> str:
        self.away.run("signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])",
                      "out = os.open('ready', os.O_WRONLY | os.O_CREAT | os.O_TRUNC)")
        self.away.send("os.write(out, b'x')", before, wait, after)
        until(lambda: os.path.getsize("ready"))
        with open("d/f", "a") as file:
            file.write("more")
        os.kill(self.away.pid, signal.SIGUSR1)
        return self.away.receive()[-1]


class DelegatedFiles(Delegated):
    LOADS = "for _ in range(1000): load()"  # Each makes nine calls.

    def test_a_small_file_takes_one_trap(self) -> None:
        self.assertLess(self.traps_for(self.LOADS), 3000)

    def test_that_holds_after_a_fork_and_beside_a_thread(self) -> None:
        self.away.run("os.waitpid(os.fork() or os._exit(0), 0)", "import threading",
                      "threading.Thread(target=threading.Event().wait, daemon=True).start()")
        self.assertLess(self.traps_for(self.LOADS), 3000)

    def test_results_and_errors_are_native(self) -> None:
        for step in ("status(os.fstat(fd))", "call('isatty', fd)", "os.read(fd, 0)", "os.read(fd, 5), os.read(fd, 5)",
                     "call('__fxstat64', 1, fd, buffer), buffer[:64]", "call('__fxstat', 7, fd, buffer)",
                     "call('fstat', fd, None)", "call('read', fd, None, 5)", "call('read', fd, libc.read, 5)",
                     "os.read(fd, 9), call('read', fd, None, 5)", "call('read', fd, buffer, ctypes.c_long(-1))",
                     "os.lseek(fd, 2, os.SEEK_CUR)", "os.read(fd + 1, 1)", "os.close(fd + 1)"):
            self.once("fd = fresh()", step, "os.read(fd, 2)", "os.lseek(fd, 0, os.SEEK_CUR)", "os.close(fd)")

    def test_every_other_call_finds_it_closed(self) -> None:
        for step in ("os.close(fd)", "os.read(fd, 1)", "os.fstat(fd)", "os.write(fd, b'x')", "os.dup(fd)",
                     "os.readlink(f'/proc/self/fd/{fd}')", "os.dup(0) == fd", "os.pipe()[0] == fd",
                     "os.waitpid(os.fork() or os._exit(call('dup', fd)[1]), 0)[1]"):
            self.once("fd = fresh()", "os.close(fd)", step)

    def test_a_close_ends_record_locks(self) -> None:
        self.away.run("held = fresh()", "fcntl.lockf(held, fcntl.LOCK_SH)", "load()")
        self.assertEqual(self.native.run("fcntl.lockf(open(name, 'a'), fcntl.LOCK_EX | fcntl.LOCK_NB)"), ["None"])

    def test_a_child_does_not_use_its_parents_file(self) -> None:
        Path("other").write_text("other")
        self.assertEqual(self.once("child = os.fork()", "if not child: name = 'other'",
                                   "seen = {load() for _ in range(3000)}", "child or os._exit(seen != {b'other'}); 0",
                                   "seen, os.wait()[1]")[-1], "({b'first'}, 0)")

    def test_a_reader_that_polls_the_end_sees_more(self) -> None:
        self.assertEqual(self.change_while_it_waits("fd = fresh(); os.read(fd, 5)",
                                                    "while not (got := os.read(fd, 9)): pass", "got"), "b'more'")

    def test_a_read_that_loses_its_bytes_to_a_thread_leaves_its_buffer_alone(self) -> None:
        subprocess.run(["gcc", "-shared", "-fPIC", "-pthread", RACING_READS, "-o", "race.so"], check=True)
        Path("raced").write_bytes(b"x" * 16000)
        self.assertEqual(self.once("ctypes.CDLL('./race.so').count_spoiled_buffers(b'raced', 3000)"), ["0"])

    def test_another_wrapper_sees_every_call(self) -> None:
        source = """int closes; long syscall(long, ...); int close(int fd) { ++closes; return syscall(3, fd); }"""
        subprocess.run(["gcc", "-shared", "-fPIC", "-xc", "-", "-o", "count.so"], input=source, text=True, check=True)
        worker = self.worker(env=os.environ | {"LD_PRELOAD": f"{os.environ['LD_PRELOAD']} {self.root}/count.so"})
        worker.move("node2")
        self.assertEqual(worker.run(self.HELPERS, "closes = ctypes.c_int.in_dll(libc, 'closes')", "closes.value = 0",
                                    self.LOADS, "closes.value")[-1], "1000")


class DelegatedNames(Delegated):
    def test_a_repeated_stat_is_seldom_trapped(self) -> None:
        self.assertLess(self.traps_for("for _ in range(3000): stat(name), stat(name[:-2])"), 1000)

    def test_results_and_errors_are_native(self) -> None:
        Path("d/link").symlink_to("f")
        for step in ("stat(name)", "stat(name + 'x')", "stat(name + '/')", "stat(name[:-1])",
                     "status(os.lstat(name[:-1] + 'link')), stat(name[:-1] + 'link')",
                     "stat('d/f'), os.chdir('d'), stat('d/f')", "call('stat', None, buffer)",
                     "call('stat', name.encode(), None)", "call('__xstat', 1, name.encode(), buffer), buffer[:64]"):
            self.same("stat(name), stat(name)", step)

    def test_its_own_change_shows_at_once(self) -> None:
        step = "[(stat(name), stat(name), os.truncate(name, size), os.stat(name).st_size)[3] for size in range(50)]"
        self.assertEqual(self.away.run(step), [str(list(range(50)))])

    def test_a_change_shows_after_a_signal(self) -> None:
        for size in range(9, 90, 4):
            self.assertEqual(self.change_while_it_waits("0", "while not signal.sigpending(): stat(name)",
                                                        "os.stat(name).st_size"), str(size))
            self.away.run("signal.sigwait([signal.SIGUSR1])")

    def test_a_change_reaches_a_poller_that_hears_nothing(self) -> None:
        self.away.run("out = os.open('ready', os.O_WRONLY | os.O_CREAT)")
        self.away.send("os.write(out, b'x')", "while os.path.exists(name): pass")
        until(lambda: os.path.getsize("ready"))
        os.remove("d/f")
        self.assertEqual(self.away.receive(), ["1", "None"])


class AbsentNames(Delegated):
    SEARCH = """
top, resolved = os.getcwd(), ctypes.create_string_buffer(4096)
libc.realpath.restype = ctypes.c_char_p
def probe(path):
    fd, error = call('open', path := path.encode(), 0)
    if fd >= 0: os.close(fd)
    resolved.value = b''
    return error, call('stat', path, buffer), libc.realpath(path, resolved), ctypes.get_errno(), resolved.value
def search():
    os.listdir('.'), os.listdir(f'{top}/d')
    for prefix in (f'{top}/d/', f'{top}/link/', 'd/', '') * 3: os.path.exists(prefix + 'none')
"""

    def setUp(self) -> None:
        super().setUp()
        Path("link").symlink_to("d")
        Path("d/dangling").symlink_to("e/gone")
        self.once(self.SEARCH, "search()")

    def test_a_search_is_seldom_trapped(self) -> None:
        self.assertLess(self.traps_for("for n in range(2000): probe(f'{top}/d/{n}/x.h')"), 1500)

    def test_results_and_errors_are_native(self) -> None:
        for prefix in (f"{self.root}/d/", f"{self.root}/link/", "d/", ""):
            for rest in ("", "f", "f/x", "x", "x/", "x/../f", ".", "..", "/f", "/", "dangling", "e/x", "x" * 256,
                         "x/" * 2048):
                self.once("search()", f"probe({prefix + rest!r})")
        for step in ("call('open', None, 0)", "call('open', b'd/x', os.O_TMPFILE)", "os.chdir('d'), probe('f')"):
            self.once("search()", step)

    def test_a_path_may_cross_the_end_of_a_page(self) -> None:
        self.once("pages = mmap.mmap(-1, 8192, mmap.MAP_PRIVATE)",
                  "path = ctypes.byref(ctypes.c_char.from_buffer(pages, 4090)); 0")
        for name in ("d/f", "d/none"):
            self.once(f"text = top.encode() + b'/{name}' + bytes(1)", "pages[4090:4090 + len(text)] = text")
            self.assertLess(self.traps_for("search(); [call('stat', path, buffer) for _ in range(3000)]"), 1000)
        self.once("search()", "libc.mprotect(ctypes.byref(ctypes.c_char.from_buffer(pages, 4096)), 4096, 0)",
                  "call('stat', path, buffer)")

    def test_real_paths_are_seldom_trapped_and_follow_changes(self) -> None:
        for name in ("ab", "abc", "b"):
            Path("d", name).touch()
        Path("d/a").symlink_to("b")
        self.once("def real(name): return libc.realpath(f'{top}/d/{name}'.encode(), resolved), ctypes.get_errno()")
        everything = "[real(name) for name in ('ab', 'abc', 'b', 'a', 'abcd', 'ab/', 'ab/.', 'c', 'e', '') * 4]"
        self.once(everything, everything, "libc.realpath(None, resolved)")
        self.assertLess(self.traps_for("for _ in range(2000): real('ab'), real('b')"), 1000)
        for change in (lambda: os.rename("d/a", "d/ab"), lambda: os.unlink("d/b"),
                       lambda: (os.rename("d", "other"), os.symlink("other", "d"))):
            change()
            self.once(everything)

    def test_a_real_path_that_is_polled_goes(self) -> None:
        self.away.run("out = os.open('ready', os.O_WRONLY | os.O_CREAT)", "path = f'{top}/d/f'.encode()")
        self.away.send("[probe(f'{top}/d/f') for _ in range(9)], os.write(out, b'x')",
                       "while libc.realpath(path, resolved): pass", "ctypes.get_errno()")
        until(lambda: os.path.getsize("ready") > 0)
        os.unlink("d/f")
        self.assertEqual(self.away.receive()[-1], "2")

    def test_a_file_that_it_makes_is_found_and_has_its_mode(self) -> None:
        self.once("own = f'd/{os.getpid()}'", "search()", "os.close(os.open(own, os.O_CREAT, 0o500))",
                  "os.stat(own).st_mode")

    def test_a_full_table_comes_before_an_absent_name(self) -> None:
        self.once("resource.setrlimit(resource.RLIMIT_NOFILE, (8, 8))")
        self.assertIn("24", self.same("search()", "fds = [call('dup', 0)[0] for _ in range(8 - 3)]",
                                      "call('open', b'd/x', 0)", "[call('close', fd) for fd in fds]")[2])

    def test_a_new_name_shows_after_a_signal_and_also_without_one(self) -> None:
        self.away.run("signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])",
                      "out = os.open('ready', os.O_WRONLY | os.O_CREAT)")
        for number in range(20):
            exists = f"os.path.exists('d/{number}')"
            self.away.send("search(), os.write(out, b'x')",
                           f"while not {'signal.sigpending()' if number else exists}: {exists}", exists)
            until(lambda number=number: os.path.getsize("ready") > number)
            Path(f"d/{number}").touch()
            if number:
                os.kill(self.away.pid, signal.SIGUSR1)
            self.assertEqual(self.away.receive()[-1], "True")
            self.away.run("signal.sigtimedwait([signal.SIGUSR1], 0)")

    def test_a_new_name_shows_to_a_slow_poller_that_looks_for_another_first(self) -> None:
        """The grant expires in each pause, and the first lookup renews it."""
        self.away.run("out = os.open('ready', os.O_WRONLY | os.O_CREAT)", """
def poll(directory):
    for turn in range(300):
        if os.path.exists(f'{directory}/failed') or os.path.exists(f'{directory}/done'): return True
        if turn == 4: os.write(out, b'x')
        time.sleep(0.03)
""")
        for number in range(3):
            os.mkdir(f"job{number}")
            self.away.send(f"poll('job{number}')")
            until(lambda number=number: os.path.getsize("ready") > number)
            Path(f"job{number}/done").touch()
            self.assertEqual(self.away.receive(), ["True"])


if __name__ == "__main__":
    unittest.main()
