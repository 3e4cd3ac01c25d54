# SPDX-License-Identifier: Apache-2.0
"""A guest cannot tell that the host answers its calls. These tests run on node 1 of a lab of three nodes.

Each gives the same steps to a worker at home and to one that is away, and compares what they see.
"""
import fcntl
import json
import mmap
import os
import random
import shutil
import signal
import socket
import subprocess
import termios
import unittest
from pathlib import Path

from workers import LATE_TICKET, SETTLED, Case, Worker, forced_returns, homed, until, waits_in, waits_of


class Names(Case):
    def test_lookups_are_answered_here(self):
        step = "[(stat('d/f'), os.access('d/no', 0), os.path.realpath('d/e')) for _ in range(200)]"
        self.same(step)
        self.assertLess(self.away.calls_home_for(step), 10)
        self.assertGreater(self.away.counts()["calls_local"], 1000)

    def test_paths_resolve_as_in_the_kernel(self):
        for name, target in [("up", "d/e/.."), ("abs", self.root / "d/f"), ("loop", "loop"), ("dangling", "no"),
                             ("slash", "d/f/"), ("proc", "/proc/self/cwd")]:
            os.symlink(target, name)
        paths = ["", ".", "/", "//usr///", "d/f/", "d/f/.", "d/f/x", "d/./e/../f", "d/no/..", "up", "up/", "up/f",
                 "abs", "abs/", "loop", "loop/x", "dangling", "dangling/", "slash", "proc/d/f", "/../..",
                 "x" * 256, "y/" * 2100]
        for path in paths:
            self.same(f"stat({path!r})[:2]", f"stat({path!r}, follow_symlinks=False)[:2]", f"os.readlink({path!r})",
                      f"os.access({path!r}, os.X_OK)", f"cat({path!r})", f"len(os.listdir({path!r}))")

    def test_a_change_is_seen_once_it_is_told_by_pipe(self):
        steps = ["stat('d/f')", "cat('d/f')", "stat('d/new')", "sorted(os.listdir('d'))", "stat('d')"]
        for change in [lambda: Path("d/new").write_text("x"), lambda: os.chmod("d/f", 0o600),
                       lambda: os.link("d/f", "other"), lambda: Path("other").write_text("by its other name"),
                       lambda: os.utime("d", (1, 2)), lambda: os.rename("d/new", "d/f"), lambda: os.unlink("d/f")]:
            self.same(*steps)
            change()
        self.same(*steps)

    def test_a_change_is_seen_once_it_is_told_by_signal(self):
        self.away.run("signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])")
        for i in range(20):
            self.assertEqual(self.away.run(f"os.path.exists('d/{i}')"), ["False"])
            self.away.send("os.write(1, b'[]\\n')", f"os.path.exists('d/{i}') and None",
                           "signal.sigwait([signal.SIGUSR1]) and None", f"os.path.exists('d/{i}')")
            self.away.receive()
            Path(f"d/{i}").touch()
            os.kill(self.away.pid, signal.SIGUSR1)
            self.assertEqual(self.away.receive()[-1], "True")

    def test_a_childs_change_is_seen_after_its_end(self):
        self.once("def child(name):\n pid = os.fork()\n if not pid: os.mkdir(name); os._exit(0)\n os.waitpid(pid, 0)",
                  "own = f'd/{os.getpid()}'", "os.path.exists(own)", "child(own)", "os.path.exists(own)")

    def test_a_change_that_nobody_tells_of_arrives(self):
        self.away.send("os.path.exists('d/late') or os.write(1, b'[]\\n')", "while not os.path.exists('d/late'): pass")
        self.away.receive()
        Path("d/late").touch()
        self.away.receive()

    def test_a_renamed_parent(self):
        self.once("os.chdir('d/e')", "up = os.open('..', os.O_RDONLY)")
        steps = ["os.getcwd()", "stat('../f')", "stat('f', dir_fd=up)", f"stat('{self.root}/d/f')", "stat('../../d')"]
        self.same(*steps)
        os.rename("d", "moved")
        self.same(*steps)
        Path("d/e").mkdir(parents=True)
        self.same(*steps)
        os.rmdir("moved/e")
        self.same(*steps)

    def test_a_mount_is_seen(self):
        self.same("os.listdir('d')", "stat('d/f')")
        if subprocess.run(["mount", "-t", "tmpfs", "none", "d"], stderr=subprocess.DEVNULL).returncode != 0:
            self.skipTest("only root can mount")
        self.addCleanup(subprocess.run, ["umount", self.root / "d"], check=True)
        self.same("os.listdir('d')", "stat('d/f')")

    def test_another_user_gets_nothing_from_the_cache(self):
        if os.getuid() != 0 or len(Path("/proc/self/uid_map").read_text().split()) != 3 or not os.access("/root", 2):
            self.skipTest("only root can change its user")
        os.chmod("d", 0o700)
        steps = ["stat('d/f')", "cat('d/f')", "os.geteuid()"]
        self.same(*steps)
        self.once("os.seteuid(54321)")
        self.assertEqual(self.same(*steps), ["EACCES", "EACCES", "54321"])
        self.away.move("node3")
        self.same(*steps)

    def signal_file_server(self, number):
        state = os.environ["OMIG_DIR"].encode()
        for entry in Path("/proc").glob("[0-9]*"):
            try:
                words = (entry / "cmdline").read_bytes().split(b"\0")
            except OSError:
                continue
            if words[1:2] == [b"mover"] and state in words:
                os.kill(int(entry.name), number)

    def test_a_ticket_saves_the_question_behind_a_reply(self):
        """The bound is so wide because a busy machine makes many tickets late."""
        self.same("stat('d/f')")
        step = "for _ in range(300): os.chdir('.'), stat('d/f')"
        self.assertLess(waits_in(self.away, step, reason="recent changes"), 30)
        self.assertLess(waits_in(self.away, step, reason=LATE_TICKET), 290)

    def test_the_file_server_may_die(self):
        self.same("stat('d/f')")
        self.signal_file_server(signal.SIGKILL)
        Path("d/f").write_text("second, and longer")
        self.same("stat('d/f')")
        until(lambda: self.away.calls_home_for("[stat('d/f') for _ in range(100)]") < 10)

    def test_a_file_server_that_stalls_keeps_its_session(self):
        """Anybody's mount drops the tree, and a relative path then takes a join within the same session."""
        look, read = f"stat('{self.root}/d/f')", f"cat('{self.root}/d/f')"
        self.same(look, read)
        joins = waits_of(self.away, reason="joining the cache")
        self.signal_file_server(signal.SIGSTOP)
        try:
            Path("d/f").write_text("second, and longer")
            self.same(look, read)
        finally:
            self.signal_file_server(signal.SIGCONT)
        until(lambda: self.away.calls_home_for(f"[{look} for _ in range(100)]") < 10)
        self.same(look, read)
        self.assertEqual(waits_of(self.away, reason="joining the cache"), joins)

    def test_the_setting_turns_it_off(self):
        for node in ("node1", "node3"):
            self.assertTrue(homed({"op": "set", "cache": False}, node)["ok"])
            try:
                worker = self.worker()
                worker.move("node3")
                self.assertGreaterEqual(worker.calls_home_for("[stat('d/f') for _ in range(50)]"), 50)
                why = subprocess.check_output([os.environ["OMCTL"], "why", "-v", str(worker.pid)], text=True)
                self.assertIn('because the setting "cache" is off', why)
                self.assertRegex(why, r"WAITS.*\n +5\d +\w*stat\w* +execution at home")
                doctor = subprocess.run([os.environ["OMCTL"], "doctor"], text=True, capture_output=True).stdout
                self.assertIn("no file cache", doctor)
            finally:
                homed({"op": "set", "cache": True}, node)


class Reads(Case):
    def test_one_read_takes_more_than_the_cache_holds(self):
        Path("large").write_bytes(os.urandom(30 << 20))
        self.once("import zlib; large = os.open('large', os.O_RDONLY)", "os.read(large, 7)",
                  "zlib.crc32(os.read(large, 29 << 20))", "zlib.crc32(os.read(large, 9 << 20))",
                  "os.lseek(large, 0, os.SEEK_CUR)")

    def test_reads_are_answered_here(self):
        Path("big").write_bytes(random.randbytes(3 << 20))
        for path in ("big", SETTLED):
            self.same(f"cat({path!r})")
            self.assertLess(self.away.calls_home_for(f"cat({path!r})"), 8 + os.path.getsize(path) // 20000)

    def test_a_new_tree_is_read_in_a_few_round_trips(self):
        for number in range(600):
            Path(f"tree/{number % 6}/{number % 60}").mkdir(parents=True, exist_ok=True)
            Path(f"tree/{number % 6}/{number % 60}/{number}").write_text(str(number))
        step = "[cat(f'{top}/{name}') for top, _, names in os.walk('tree') for name in names]"
        self.assertLess(self.away.calls_home_for(step), 150)
        self.once(step)

    def test_the_same_size_and_mtime(self):
        self.same("cat('d/f')")
        before = os.stat("d/f")
        Path("d/f").write_text("other")
        os.utime("d/f", ns=(before.st_atime_ns, before.st_mtime_ns))
        self.same("cat('d/f')")

    def test_an_open_file_that_is_replaced_deleted_or_grows(self):
        Path("g").write_text("0123456789")
        self.once("f = os.open('d/f', 0)", "g = os.open('g', 0)", "f, g", "os.read(f, 2)", "os.read(g, 20)")
        Path("new").write_text("replacement")
        os.rename("new", "d/f")
        with open("g", "a") as g:
            g.write("more")
        os.unlink("g")
        self.once("os.read(f, 20)", "os.read(g, 20)", "status(os.fstat(f))", "status(os.fstat(g))")

    def test_a_store_through_a_mapping_at_home(self):
        self.once("f = os.open('d/f', 0)", "os.pread(f, 5, 0)")
        with open("d/f", "r+b") as f, mmap.mmap(f.fileno(), 5) as view:
            for word in (b"AAAAA", b"BBBBB"):
                view[:] = word
                self.once("os.pread(f, 5, 0)")

    def test_offsets_reach_home(self):
        self.once(f"f = os.open({SETTLED!r}, 0)", "os.read(f, 10)", "os.lseek(f, -3, 1)", "os.lseek(f, -9, 0)",
                  "open(f'/proc/self/fdinfo/{f}').readline()")
        self.once(f"f = os.open({SETTLED!r}, 0)", "os.read(f, 10)", "g = os.dup(f)", "os.read(g, 5)", "os.read(f, 5)")
        self.once(f"f = os.open({SETTLED!r}, 0)", "os.read(f, 10)", "os.dup2(os.open('d/f', 0), f)", "os.read(f, 5)")
        self.once(f"f = os.open({SETTLED!r}, 0)", "os.lseek(f, -100, 2)")
        for node in ("node3", "home", "node2"):
            self.away.move(node)
            self.once("os.read(f, 7)")

    def test_holes_are_found_as_at_home(self):
        with open("sparse", "wb") as sparse:
            sparse.write(b"a")
            sparse.seek(1 << 20)
            sparse.write(b"b")
        for path in ("sparse", SETTLED):
            seeks = [f"os.lseek(f, {at}, {whence}), os.read(f, 3)" for whence in (os.SEEK_HOLE, os.SEEK_DATA)
                     for at in (0, 8192, os.path.getsize(path), -1)]
            self.same(f"f = os.open({path!r}, 0)", *seeks, "os.close(f)")
        self.once(f"f = os.open({SETTLED!r}, 0)")
        self.assertLess(self.away.calls_home_for("[os.lseek(f, 9, os.SEEK_HOLE) for _ in range(100)]"), 10)

    def test_duplicates_share_their_offset(self):
        self.once(f"f = os.open({SETTLED!r}, 0)", "g = os.dup(f)", "os.read(f, 9)", "os.close(f)", "os.read(g, 9)",
                  "h = os.dup2(g, 77)", "fcntl.flock(g, fcntl.LOCK_SH)", "os.read(h, 9)", "os.read(g, 9)")

    def test_an_offset_is_shared_with_a_child_on_a_third_node(self):
        fork = "pid = os.fork()\nif not pid: os.read(wait, 1); os.read(f, 100); os._exit(0)"
        self.once(f"f = os.open({SETTLED!r}, 0)", "os.read(f, 10)", "wait, go = os.pipe()", fork)
        child = int(self.away.run("pid")[0])
        until(lambda: homed({"op": "migrate", "pid": child, "to": "node3"})["ok"])
        self.once("os.write(go, b'x')", "os.waitpid(pid, 0)[1]", "os.lseek(f, 0, 1)", "os.read(f, 10)")

    def test_descriptor_numbers_and_emfile(self):
        self.once("fds = [os.open('d/f', 0) for _ in range(5)]", "os.close(fds[1])", "os.close(fds[1])",
                  "os.open('d/f', 0)", "os.open('d/no', 0)", "os.open('d/no', 0)",
                  "resource.setrlimit(resource.RLIMIT_NOFILE, (16, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))",
                  *["os.open('d/f', 0)", "os.open('d/no', 0)"] * 12, "os.close(fds[0])", "os.open('d/no', 0)")

    def test_a_closed_file_is_closed_at_home(self):
        self.away.send("cat('d/f')", "while True: pass")
        self.away.process.stdin.flush()
        until(lambda: self.away.counts()["calls_local"] > 0)
        descriptors = Path(f"/proc/{self.away.pid}/fd")
        until(lambda: not any(os.path.realpath(fd).endswith("d/f") for fd in descriptors.iterdir()))

    def test_a_mapped_library_comes_home(self):
        self.once("import decimal, _ssl", "decimal.Decimal(1) / 3")
        for node in ("node3", "home"):
            self.away.move(node)
            self.once("decimal.Decimal(2) / 3", "_ssl.OPENSSL_VERSION")


class DeferredOpens(Case):
    """The host opens a settled file by itself once it has its bytes and knows a free descriptor number."""
    WARM = f"[os.close(fd) for fd in [os.open({SETTLED!r}, 0) for _ in range(6)]] and cat({SETTLED!r})"
    OPEN = f"os.open({SETTLED!r}, os.O_NONBLOCK)"

    def test_opens_are_answered_here(self):
        step = f"{{cat({SETTLED!r}) for _ in range(200)}}"
        self.same(step)
        self.assertLess(self.away.calls_home_for(step), 60)

    def test_a_tree_is_walked_here(self):
        find = ["find", os.path.dirname(SETTLED), "-maxdepth", "2", "-size", "+8k"]
        for _ in range(2):
            away = subprocess.Popen([os.environ["OMCTL"], "run", "-n", "node2", "--", *find], stdout=subprocess.PIPE,
                                    stderr=subprocess.PIPE)
            self.assertEqual(away.communicate(), (subprocess.check_output(find), b""))
            self.assertEqual((away.returncode, forced_returns(away.pid)), (0, []))

    def test_home_gets_numbers_flags_and_offsets(self):
        facts = "[(fd, fcntl.fcntl(fd, fcntl.F_GETFD), fcntl.fcntl(fd, fcntl.F_GETFL)) for fd in (b, c, d)]"
        at_home = "[open(f'/proc/self/fdinfo/{fd}').read().split()[:4] for fd in (b, c, d)]"
        self.once(self.WARM, f"a, b = {self.OPEN}, {self.OPEN}", "c = os.dup(b)", "os.read(c, 7)", "os.close(a)",
                  "fcntl.fcntl(c, fcntl.F_SETFD, 0)", "d = fcntl.fcntl(b, fcntl.F_DUPFD, b)", facts, at_home,
                  "os.read(b, 5)", "os.read(d, 5)", "os.pipe()")

    def test_a_child_and_a_thread_find_it(self):
        self.once(self.WARM, f"f = {self.OPEN}", "os.read(f, 3)",
                  "pid = os.fork()\nif not pid: os.read(f, 4); os._exit(0)", "os.waitpid(pid, 0)[1]", "os.read(f, 9)")
        self.once("import threading; got = []", self.WARM, f"f = {self.OPEN}",
                  f"t = threading.Thread(target=lambda: got.extend([os.read(f, 5), {self.OPEN}])); t.start(); t.join()",
                  "got", self.OPEN)

    def test_it_shows_at_home_without_a_further_call(self):
        self.away.send(self.WARM, "os.write(1, b'[]\\n')", self.WARM, f"a, b = {self.OPEN}, {self.OPEN}", "os.close(a)",
                       "os.dup(b)", "os.dup(b)", "while True: pass")
        self.away.receive()
        descriptors = Path(f"/proc/{self.away.pid}/fd")
        until(lambda: [os.path.realpath(fd) for fd in descriptors.iterdir()].count(SETTLED) == 3)

    def test_random_descriptor_operations_between_moves(self):
        seed = int(os.environ.get("OMIG_TEST_SEED", 1))
        print("seed", seed)
        chance = random.Random(seed)
        directory, name = os.path.split(SETTLED)
        for _ in range(30):
            steps = [self.WARM]
            for _ in range(40):
                fd, other = chance.randint(3, 9), chance.randint(3, 9)
                steps.append(chance.choices([
                    self.OPEN, f"os.open({directory!r}, os.O_DIRECTORY)", f"os.open({name!r}, 0, dir_fd={fd})",
                    f"os.close({fd})", f"os.dup({fd})", f"fcntl.fcntl({fd}, fcntl.F_DUPFD, {other})",
                    f"os.read({fd}, 5)", f"fcntl.fcntl({fd}, fcntl.F_GETFD)", f"fcntl.fcntl({fd}, fcntl.F_SETFD, 0)",
                    f"status(os.fstat({fd}))", f"os.dup2({fd}, {other})", "os.open('d/f', 0)"],
                    [8, 3, 3, 24, 3, 3, 8, 2, 2, 2, 1, 1])[0])
            self.away.send(*steps)
            if chance.random() < 0.2:
                self.away.move(chance.choice(["node2", "node3"]))
            self.assertEqual(list(zip(steps, self.away.receive())), list(zip(steps, self.native.run(*steps))))
            self.once("os.closerange(10, 99)", *(f"os.readlink('/proc/self/fd/{fd}')" for fd in range(3, 10)))


class Writes(Case):
    LINES = "[os.write(out, b'%05d\\n' % i) for i in range(2000)] and None"
    TEXT = "".join(f"{i:05}\n" for i in range(2000))

    def setUp(self):
        super().setUp()
        self.away.run("out = os.open('out', os.O_WRONLY | os.O_CREAT)")

    def test_writes_are_posted_and_done_before_the_next_word(self):
        if shutil.disk_usage(".").free < 1 << 30:
            self.skipTest("writes are posted only where there is room")
        self.assertLess(self.away.calls_home_for(self.LINES), 500)
        self.assertEqual(Path("out").read_text(), self.TEXT)

    def test_they_arrive_without_a_further_call(self):
        self.away.send(self.LINES, "while True: pass")
        until(lambda: Path("out").read_text() == self.TEXT)

    def test_the_guest_finds_its_own_writes(self):
        self.assertEqual(self.away.run("stat('out')[4]", self.LINES, "stat('out')[4]", "f = os.open('out', 0)",
                                       "len(os.read(f, 99999))", "os.write(out, b'x')", "os.read(f, 9)")[2:],
                         ["12000", "None", "12000", "1", "b'x'"])

    def test_before_a_crash_a_kill_and_an_exec(self):
        ends = ("ctypes.string_at(0)", "os.kill(os.getpid(), 15)", "os.execv('/bin/true', ['true'])", "os._exit(0)")
        for end in ends:
            worker = self.worker()
            worker.move("node2")
            worker.send("out = os.open('end', os.O_WRONLY | os.O_CREAT | os.O_TRUNC)", self.LINES, end)
            worker.process.wait()
            self.assertEqual(Path("end").read_text(), self.TEXT, end)

    def test_across_moves(self):
        self.away.send("i = 0\nwhile not os.path.exists('stop'): os.write(out, b'%d\\n' % i); i += 1", "i")
        for node in ("node3", "home", "node2", "node3", "node2"):
            self.away.move(node)
        Path("stop").touch()
        count = int(self.away.receive()[1])
        self.assertEqual(Path("out").read_text(), "".join(f"{i}\n" for i in range(count)))

    def test_limits_and_closed_pipes_fail_at_the_same_byte(self):
        self.once("out = os.open(f'out{os.getpid()}', os.O_WRONLY | os.O_CREAT)", *["os.write(out, b'x' * 300)"] * 4,
                  "resource.setrlimit(resource.RLIMIT_FSIZE, (2000, 2000))", *["os.write(out, b'x' * 300)"] * 5)
        self.once("r, w = os.pipe()", *["os.write(w, b'x')"] * 4, "os.close(r)", "os.write(w, b'x')")

    def test_a_full_disk_fails_at_the_same_byte(self):
        mount = ["mount", "-t", "tmpfs", "-o", "size=64k", "none", "d"]
        if subprocess.run(mount, stderr=subprocess.DEVNULL).returncode:
            self.skipTest("only root can mount")
        self.addCleanup(subprocess.run, ["umount", self.root / "d"], check=True)
        self.once("out = os.open('d/full', os.O_WRONLY | os.O_CREAT)", *["os.write(out, b'x' * 10000)"] * 9,
                  "os.close(out)", "os.unlink('d/full')")


class Pipes(Case):
    def setUp(self):
        super().setUp()
        os.mkfifo("fifo")
        self.reader = open(os.open("fifo", os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0)
        self.addCleanup(self.reader.close)
        self.once("out = os.open('fifo', os.O_WRONLY)")
        os.set_blocking(self.reader.fileno(), True)

    def test_lines_of_a_sole_writer_are_posted_and_there_before_the_next_word(self):
        read_end, write_end = os.pipe()
        self.addCleanup(os.close, read_end)
        worker = self.worker(pass_fds=[write_end])
        os.close(write_end)
        worker.move("node2")
        worker.run(f"out = {write_end}")
        self.assertLess(worker.calls_home_for(Writes.LINES), 1000)
        self.assertEqual(os.read(read_end, 99999).decode(), Writes.TEXT)

    def test_home_is_seldom_searched_for_the_other_writers_of_a_pipe(self):
        read_end, write_end = os.pipe()
        self.addCleanup(os.close, read_end)
        self.addCleanup(os.close, write_end)
        worker = self.worker(pass_fds=[write_end])
        worker.move("node2")
        lines = f"for _ in range(600): os.write({write_end}, b'line')"
        self.assertLess(waits_in(worker, lines, reason="joining the cache"), 10)

    def test_a_reader_that_is_known_to_be_gone_fails_the_next_write(self):
        self.away.run(Writes.LINES)
        self.reader.close()
        self.assertEqual(self.once("os.write(out, b'x')", "os.write(out, b'x')"), ["EPIPE", "EPIPE"])

    def test_a_reader_that_leaves_silently_ends_the_writer(self):
        self.away.send("signal.signal(signal.SIGPIPE, signal.SIG_DFL)", "while True: os.write(out, b'line')")
        for _ in range(50):
            self.reader.read(4096)
        self.reader.close()
        self.assertEqual(self.away.process.wait(), -signal.SIGPIPE)

    def test_a_writer_blocks_where_it_does_at_home(self):
        step = "n = 0\ntry:\n while True: n += os.write(out, b'x' * 1024)\nexcept ZeroDivisionError: pass"
        written = []
        for worker in (self.native, self.away):
            worker.send("signal.signal(signal.SIGUSR1, lambda *_: 1 / 0)", step, "n")
            until(lambda: self.unread() >= 64 * 1024)
            os.kill(worker.pid, signal.SIGUSR1)
            worker.receive()
            written.append(len(self.reader.read(1 << 20)))
        self.assertEqual(written, [64 * 1024] * 2)

    def test_lines_of_several_writers_stay_whole_and_in_order(self):
        third = self.worker()
        third.run("out = os.open('fifo', os.O_WRONLY)")
        third.move("node3")
        workers = (self.native, self.away, third)
        for worker in workers:
            worker.send("for i in range(3000): os.write(out, b'%d %d %s\\n' % (os.getpid(), i, b'x' * (i % 300)))",
                        "os.close(out)")
        chunks = []
        for node in ("node3", "home", "node2"):  # The pipe is full during these moves.
            chunks.append(self.reader.read(20000))
            self.away.move(node)
        lines = b"".join([*chunks, self.reader.readall()]).decode().splitlines()
        for worker in workers:
            self.assertEqual([line for line in lines if line.startswith(f"{worker.pid} ")],
                             [f"{worker.pid} {i} {'x' * (i % 300)}" for i in range(3000)])

    def unread(self):
        return int.from_bytes(fcntl.ioctl(self.reader, termios.FIONREAD, bytes(4)), "little")


class Starts(unittest.TestCase):
    def test_main_begins_on_the_node(self):
        """The program's first act is to stop, and the process is looked at while it stands still."""
        for options in (["-n", "node2"], ["--lock", "-n", "node2"]):
            for command in (["sh", "-c", "kill -STOP $$"], ["env", "env", "sh", "-c", "kill -STOP $$"]):
                with subprocess.Popen([os.environ["OMCTL"], "run", *options, "--", *command]) as process:
                    os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOWAIT)
                    node = homed({"op": "where", "pid": process.pid})["node"]
                    process.kill()
                self.assertEqual(node, "node2", command)

    def node_after_a_stop_at_the_start(self, meanwhile):
        worker = Worker("/")
        self.addCleanup(worker.close)
        os.kill(worker.pid, signal.SIGSTOP)
        os.waitpid(worker.pid, os.WUNTRACED)
        place = Path(os.environ["OMIG_DIR"])
        with socket.socket(socket.AF_UNIX) as control, control.makefile("rw") as lines:
            control.connect(str(place / "homed.sock"))
            print(json.dumps({"op": "place", "pid": worker.pid, "to": "node2"}), file=lines, flush=True)
            until(lambda: f"not moved: {worker.pid} " in (place / "homed.log").read_text())
            homed(meanwhile)
            os.kill(worker.pid, signal.SIGCONT)
            answered = [json.loads(lines.readline()).get("node") for _ in range(2)]
        return answered, homed({"op": "where", "pid": worker.pid})["node"]

    def test_one_that_is_stopped_at_its_start_leaves_when_it_is_continued(self):
        self.assertEqual(self.node_after_a_stop_at_the_start({"op": "ping"}), ([None, "node2"], "node2"))

    def test_but_not_if_its_node_has_been_drained_meanwhile(self):
        self.addCleanup(homed, {"op": "set", "lstay": False})
        self.assertEqual(self.node_after_a_stop_at_the_start({"op": "set", "lstay": True})[1], "node1")

    def test_a_refusal_is_one_line(self):
        homed({"op": "set", "block": True}, "node3")
        self.addCleanup(homed, {"op": "set", "block": False}, "node3")
        done = subprocess.run([os.environ["OMCTL"], "run", "-n", "node3", "--", "/bin/echo", "ran"], text=True,
                              capture_output=True, check=True)
        self.assertEqual(done.stdout, "ran\n")
        self.assertRegex(done.stderr, r"\Aomig: the program runs here and not on node3: .*no guests.*\n\Z")
        done = subprocess.run([os.environ["OMCTL"], "run", "--lock", "-n", "node3", "--", "sh", "-c",
                               "echo $(/bin/echo ran 2>&1)"], text=True, capture_output=True, check=True)
        self.assertEqual((done.stdout, done.stderr.count("runs here")), ("ran\n", 1))


class Random(Case):
    """One process changes files. The worker at home is the model of what the moving one must see."""

    def test_random_operations(self):
        seed = int(os.environ.get("OMIG_TEST_SEED", 1))
        print("seed", seed)
        self.random = random.Random(seed)
        self.once("f = os.open('d/f', 0)", "at = os.open('d', 0)")
        for _ in range(400):
            try:
                self.change()
            except OSError:
                pass
            if self.random.random() < 0.03:
                self.away.move(self.random.choice(["node2", "node3", "node2", "home"]))
            self.once(*(self.look() for _ in range(6)))

    def path(self):
        return "/".join(self.random.choice("def") for _ in range(self.random.randint(1, 3)))

    def change(self):
        a, b = self.path(), self.path()
        text = self.random.randbytes(self.random.choice([1, 5, 9000]))
        self.random.choice([
            lambda: os.mkdir(a), lambda: os.rmdir(a), lambda: os.unlink(a), lambda: os.rename(a, b),
            lambda: os.symlink(b, a), lambda: os.link(a, b), lambda: Path(a).write_bytes(text),
            lambda: Path(a).write_bytes(text), lambda: os.truncate(a, 3), lambda: os.utime(a, (5, len(text))),
            lambda: os.chmod(a, self.random.choice([0o700, 0o755]))])()

    def look(self):
        path = self.random.choice(["", "", "../", f"{self.root}/", "d/../"]) + self.path()
        return self.random.choice([
            f"stat({path!r})", f"stat({path!r}, follow_symlinks=False)", f"stat({path!r}, dir_fd=at)", f"cat({path!r})",
            f"sorted(os.listdir({path!r}))", f"os.readlink({path!r})", f"os.access({path!r}, os.X_OK)",
            f"new = os.open({path!r}, 0); os.close(f); f = new", "os.read(f, 4)", "os.lseek(f, 0, 0)", "f",
            "status(os.fstat(f))", f"os.chdir({self.root.as_posix()!r} + '/' + {self.path()!r})", "os.getcwd()"])


if __name__ == "__main__":
    unittest.main()
