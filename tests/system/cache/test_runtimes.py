# SPDX-License-Identifier: Apache-2.0
"""What the runtimes of languages do as they start."""
import errno
import fcntl
import os
import socket
import tempfile
import unittest
from pathlib import Path

from workers import Case, Worker, forced_returns, until, waits_in

ONLINE = "/sys/devices/system/cpu/online"
SETTINGS = ["/proc/self/cgroup", ONLINE, "/sys/devices/system/cpu/possible"]
MAGIC = bytes.fromhex("cafec0c0")


class KernelSettings(Case):
    def test_they_are_read_together(self):
        self.same(*(f"open({path!r}).read()" for path in SETTINGS))
        self.assertLess(waits_in(self.away, f"[open(path).read() for path in {SETTINGS} * 20]"), 55)

    def test_lookups_and_descriptors_are_as_at_home(self):
        absent = "/sys/fs/cgroup/absent/cpu.max"
        for path in (ONLINE, absent):
            self.same(f"stat({path!r})", *(f"os.access({path!r}, {mode})" for mode in range(8)),
                      f"os.open({path!r}, os.O_DIRECTORY)", f"cat({path!r})")
        for use in ("status(os.fstat(fd))", "fcntl.fcntl(fd, fcntl.F_GETFL)", "os.pread(fd, 9, 0)",
                    "os.lseek(fd, 0, 1)", "os.read(os.dup(fd), 1)", "os.readlink(f'/proc/self/fd/{fd}')",
                    "os.lseek(fd, 0, 0)", "os.write(fd, b'0')"):
            self.same(f"fd = os.open({ONLINE!r}, 0)", "os.read(fd, 1)", use, "os.read(fd, 99)", "os.read(fd, 99)")

    def test_a_pass_goes_on_after_a_move(self):
        self.once("fd = os.open('/proc/self/cgroup', 0)", "os.read(fd, 2)")
        for node in ("node3", "home"):
            self.away.move(node)
            self.once("os.read(fd, 1)", "os.readlink(f'/proc/self/fd/{fd}').endswith('/cgroup')")
        self.once("os.read(fd, 9999)")

    def new_limit(self):
        for parent in ("/sys/fs/cgroup/pids", "/sys/fs/cgroup"):
            if os.access(f"{parent}/cgroup.procs", os.W_OK):
                group = Path(tempfile.mkdtemp(prefix="omig-test-", dir=parent))
                self.addCleanup(group.rmdir)
                if (group / "pids.max").exists():
                    return group / "pids.max"
        self.skipTest("this user cannot make a cgroup with a limit of processes")

    def test_a_change_shows(self):
        limit = self.new_limit()
        self.once(f"def limit(): return open('{limit}').read()")
        for value in range(1, 20):
            self.once("limit()", f"fd = os.open('{limit}', 0)")
            limit.write_text(str(value))
            self.assertEqual(self.once("os.read(fd, 9).decode()", "limit()"), [repr(f"{value}\n")] * 2)
        self.assertEqual(self.away.run("limit()", f"os.write(os.open('{limit}', 1), b'7')", "limit()")[2], repr("7\n"))
        self.away.send("os.write(1, b'[]\\n')", "while limit() != 'max\\n': pass")
        self.away.receive()
        limit.write_text("max")
        self.away.receive()


class JvmCounters(Case):
    """Python's mmap would keep a second descriptor, so the workers call the C library as a JVM does."""

    def create(self, worker):
        Path("hsperfdata_test").mkdir(exist_ok=True)
        path = Path(f"hsperfdata_test/{worker.pid}")
        worker.run("libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.c_void_p",
                   f"fd = os.open('{path}', os.O_RDWR | os.O_CREAT, 0o600)")
        return path

    def map(self, worker):
        worker.run("os.pwrite(fd, b'end', 8189)", "at = libc.mmap(None, 8192, 3, mmap.MAP_SHARED, fd, ctypes.c_long())",
                   "os.close(fd)", "m = (ctypes.c_char * 8192).from_address(at)")

    def test_they_are_mapped_away_and_travel(self):
        path = self.create(self.away)
        self.away.run("fcntl.flock(fd, fcntl.LOCK_EX)")
        self.map(self.away)
        self.assertEqual(self.away.run("m[-3:]", f"m[:4] = {MAGIC}")[0], "b'end'")
        for number, node in enumerate(("node3", "home", "node2", "home")):
            self.away.run(f"m[8] = {number + 1}")
            until(lambda: path.read_bytes()[8] == number + 1)
            self.away.move(node)
        self.assertEqual(self.away.run("m[:4], m[8], m[-3:]"), [repr((MAGIC, b"\4", b"end"))])
        with open(path) as file, self.assertRaises(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def test_nobody_finds_their_file_out_of_date(self):
        for before, after in (("", "os.pread(os.open(name, 0), 4, 0)"), ("twin = os.dup(fd)", "os.pread(twin, 4, 0)"),
                              ("twin = os.open(name, 0)", "os.pread(twin, 4, 0)")):
            worker = Worker(self.root)
            self.addCleanup(worker.close)
            worker.move("node2")
            worker.run(f"name = '{self.create(worker)}'", before)
            self.map(worker)
            self.assertEqual(bool(forced_returns(worker.pid)), bool(before))
            self.assertEqual(worker.run("m[:4] = b'mine'", after)[1], "b'mine'")

    def test_their_lock_outlasts_another_jvms_probe(self):
        path = self.create(self.away)

        def attempt(is_probe_short):
            with open(path) as probe:
                fcntl.flock(probe, fcntl.LOCK_EX)
                before = self.away.counts()["calls"]
                self.away.send("fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)")
                until(lambda: self.away.counts()["calls"] > before + 3)
                if is_probe_short:
                    probe.close()
                return self.away.receive()

        self.assertEqual(attempt(False), ["EAGAIN"])
        until(lambda: attempt(True) == ["None"])  # A busy machine may make a probe long.


class Interpreters(Case):
    def test_ruby_opens_its_files_without_blocking(self):
        self.once("def load(): fd = os.open('d/f', os.O_NONBLOCK); fcntl.fcntl(fd, fcntl.F_SETFL, 0); return fd",
                  "fd = load()", "fcntl.fcntl(fd, fcntl.F_GETFL)", "other = load()")
        self.once("fcntl.fcntl(other, fcntl.F_SETFL, os.O_NONBLOCK)")
        self.assertEqual(waits_in(self.away, "for _ in range(50): os.close(load())", call="close"), 0)
        self.away.move("home")
        self.once("fcntl.fcntl(fd, fcntl.F_GETFL)", "fcntl.fcntl(other, fcntl.F_GETFL)")

    def test_r_asks_for_its_childrens_time(self):
        self.away.run("def used(): return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])",
                      "def child():\n if os.fork(): return os.wait()\n"
                      " while time.process_time() < 0.02: pass\n os._exit(0)")
        for count in range(1, 6):
            self.assertGreaterEqual(float(self.away.run("child()", "used()")[1]), 0.019 * count)
        step = "child(), [(used(), os.getppid()) for _ in range(9)]"
        self.assertEqual(waits_in(self.away, step, call="getrusage"), 3)

    def test_a_childs_time_counts_although_its_pid_is_in_use_again(self):
        self.away.run("def used(): return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])",
                      "def child():\n if os.fork(): return os.wait()[0]\n"
                      " while time.process_time() < 0.3: pass\n os._exit(0)")
        pid = self.away.run("child()")[0]
        # This is clone3 with set_tid. The stranger lives until its parent's input ends.
        stranger = self.native.run(f"import struct; tid = ctypes.c_int({pid})",
                                   "wish = struct.pack('11Q', *bytes(4), 17, *bytes(3), ctypes.addressof(tid), 1, 0)",
                                   "r, w = os.pipe()", "ctypes.PyDLL(None).syscall(435, wish, 88) or "
                                   "[os.close(w), os.read(r, 1), os._exit(0)]")[-1]
        if stranger != pid:
            self.skipTest("only root can choose a pid")
        self.assertGreater(float(self.away.run("used()")[0]), 0.29)
        self.away.move("home")
        self.assertGreater(float(self.away.run("used()")[0]), 0.29)

    def test_a_threads_page_faults_are_counted_at_once(self):
        self.assertEqual(self.once("def faults(): return resource.getrusage(resource.RUSAGE_THREAD).ru_minflt",
                                   "before = faults(); memory = mmap.mmap(-1, 1 << 20, mmap.MAP_PRIVATE)",
                                   "memory[::4096] = bytes(256)", "faults() - before >= 256")[-1], "True")

    def test_gcc_maps_sections_of_a_file_that_it_has_opened_at_home(self):
        worker = self.worker()
        worker.run("libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.c_void_p", "fd = os.open('d/f', 0)",
                   "def section(): return ctypes.string_at(libc.mmap(None, 5, 1, 2, fd, ctypes.c_long()))")
        worker.move("node2")
        self.assertLess(waits_in(worker, "seen = {section() for _ in range(20)}", call="mmap"), 10)
        Path("d/f").write_text("other")
        self.assertEqual(worker.run("seen", "section()"), ["{b'first'}", "b'other'"])


class Services(Case):
    """The C library looks for nscd in this way."""

    def setUp(self):
        super().setUp()
        self.once("import socket", "def new(): return socket.socket(socket.AF_UNIX)",
                  "def call(path):\n with new() as s: return s.fileno(), s.connect_ex(path)")

    def test_an_absent_one_takes_one_wait(self):
        self.same("call('/var/run/omig-absent/socket')", "call('/run/.')", "call('/run/../etc/passwd/x')")
        self.assertLess(waits_in(self.away, "for _ in range(30): call('/var/run/omig-absent/socket')",
                                 reason="execution at home"), 45)
        self.away.move("home")
        self.once("sorted(os.listdir('/proc/self/fd'))")

    def test_a_new_one_is_found(self):
        step = f"call('/run/..{self.root}/socket')[1]"
        self.assertEqual(self.same(step), [str(errno.ENOENT)])
        with socket.socket(socket.AF_UNIX) as server:
            server.bind("socket")
            server.listen()
            self.assertEqual(self.same(step), ["0"])
        self.assertEqual(self.same(step), [str(errno.ECONNREFUSED)])

    def test_a_socket_with_an_option_gets_its_name_all_the_same(self):
        self.same("s = new()", "s.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)",
                  "s.connect_ex('/run/omig-absent')", "len(s.getsockname())")


if __name__ == "__main__":
    unittest.main()
