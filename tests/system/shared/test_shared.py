# SPDX-License-Identifier: Apache-2.0
"""Programs whose shared memory stays at home while they are away. These tests run on node 1 of a lab."""
import ctypes
import json
import mmap
import os
import random
import shutil
import signal
import sqlite3
import struct
import sys
import tempfile
import time
import unittest
from contextlib import suppress
from multiprocessing.shared_memory import SharedMemory
from pathlib import Path

from tests.system.ordinary.test_ordinary import INTERPRETER, OMCTL, PLAIN, Case, run

SEED = int(os.environ.get("OMIG_TEST_SEED", "1"))
PRELUDE = "import ctypes, mmap, os, signal, threading, time; libc = ctypes.CDLL(None, use_errno=True)"
MUTEX_BYTES = 64
OWNER_DIED = 130


def where(pid):
    return run(OMCTL, "where", pid)[1].strip()


def listed(pid):
    return next(each for each in json.loads(run(OMCTL, "ps", "--json")[1])["processes"] if each["pid"] == pid)


class SharedCase(Case):
    def setUp(self):
        super().setUp()
        self.data = self.directory / "data"
        self.data.write_bytes(bytes(1 << 20))

    def compile(self, name):
        program = self.directory.resolve() / name
        source = Path(__file__).with_name(name + ".c")
        # Without the last of these, GCC 16.2 swaps two volatile loads of stress.c.
        flags = "-O1", "-mno-red-zone", "-pthread", "-fno-fuse-ops-with-volatile-access"
        self.assertEqual(run("gcc", *flags, source, "-o", program), (0, ""))
        return program

    def map_here(self):
        with open(self.data, "r+b") as file:
            return self.enterContext(mmap.mmap(file.fileno(), 0))

    def start_mapper(self, *lines, node="node2"):
        """Starts an interpreter in which `memory` maps the file at `address`, and moves it after these lines."""
        self.start_python()
        self.tell(PRELUDE)
        self.tell("file = open('data', 'r+b', 0); memory = mmap.mmap(file.fileno(), 0)")
        self.tell("address = ctypes.addressof(ctypes.c_char.from_buffer(memory))")
        self.tell("at = lambda offset: ctypes.c_void_p(address + offset)")
        for line in lines:
            self.tell(line)
        self.move(node)

    def send(self, line):
        print(line, file=self.process.stdin, flush=True)

    def answer(self):
        line = self.process.stdout.readline()
        self.assertEqual(self.process.stdout.readline(), "done\n", line)
        return line.strip()

    def value(self, expression):
        self.send(f"print({expression})")
        return self.answer()

    def reason(self):
        return json.loads(run(OMCTL, "why", self.process.pid, "--json")[1]).get("came_home_for", "")


class Instructions(SharedCase):
    def results(self, program, node):
        self.data.write_bytes(random.Random(SEED).randbytes(1 << 20))
        self.start(program)
        if node:
            self.move(node)
        results = []
        while self.send("") or (line := self.process.stdout.readline()) not in ("end\n", ""):
            results.append((line, hash(self.data.read_bytes())))
            self.assertEqual(where(self.process.pid), node or "node1", line)
        self.finish()
        return results

    def test_registers_flags_and_memory_are_as_at_home(self):
        program = self.compile("instructions")
        self.assertEqual(self.results(program, "node2"), self.results(program, None), f"seed {SEED}")


class Mappings(SharedCase):
    def test_it_agrees_with_the_file_on_every_node(self):
        self.start_mapper()
        for number, node in enumerate(["node3", "node2", "node1", "node3"]):
            self.tell(f"memory[0] = {number}; os.pwrite(file.fileno(), b'own', 8)")
            self.assertEqual(self.data.read_bytes()[0], number)
            self.move(node)
            with open(self.data, "r+b") as file:
                file.write(b"other")
            self.assertEqual(self.value("memory[:5], memory[8:11]"), "b'other' b'own'")
            self.assert_on(node)

    def test_posted_writes_come_before_a_load(self):
        self.start_mapper()
        self.assertEqual(self.value("[(file.write(bytes([i + 1])), memory[i])[1] for i in range(6)]"),
                         "[1, 2, 3, 4, 5, 6]")
        self.assert_on("node2")

    def test_a_read_only_mapping_follows_its_own_writes(self):
        self.start_python()
        self.tell("import mmap, os; memory = mmap.mmap(os.open('data', os.O_RDONLY), 0, prot=mmap.PROT_READ)")
        self.move("node2")
        self.tell("with open('data', 'r+b') as file: file.write(b'new')")
        self.assertEqual(self.value("memory[:3]"), "b'new'")
        self.assert_on("node2")

    def test_buffers_of_calls(self):
        self.start_mapper("out, into = os.pipe(); view = memoryview(memory); memory[:5] = b'bytes'")
        self.tell("os.write(into, view[:5]); libc.read(out, at(100), 5); memory.flush()")
        self.assert_on("node2")
        self.assertEqual(self.data.read_bytes()[100:105], b"bytes")
        getrandom = "libc.syscall(318, at(0), ctypes.c_size_t(5), 0)"  # glibc 2.41 would make no system call.
        for call in ("os.writev(into, [view[:5]])", "os.readv(out, [view[200:205]])", getrandom):
            self.assertEqual(self.value(call), "5")
            self.assert_on("node1")
            self.move("node2")
        self.assertEqual(self.data.read_bytes()[200:205], b"bytes")

    def test_protecting_and_unmapping_reach_home(self):
        self.start_mapper()
        self.assertEqual(self.value("libc.mprotect(at(0), 4096, 1), libc.munmap(at(4096), 8192)"), "0 0")
        views = [line.split()[1:3] for line in self.proc("maps").splitlines() if line.endswith("/data")]
        self.assertEqual(views, [["r--s", "00000000"], ["rw-s", "00003000"]])
        self.tell("libc.mmap(at(4096), 4096, 3, 0x32, -1, 0); memory[4096] = 7; memory[12288] = 8")
        self.assert_on("node2")
        self.move("node1")
        self.assertEqual(self.value("memory[4096], memory[12288]"), "7 8")
        self.assertEqual(self.data.read_bytes()[4096:12289:8192], b"\0\10")
        self.move("node3")
        self.send("memory[0] = 1")
        self.assertEqual(self.process.wait(), -signal.SIGSEGV)

    def test_one_thread_protects_what_others_store_to(self):
        self.start(self.compile("protects"))
        for _ in range(40):
            if where(self.process.pid) != "node2":
                self.move("node2")
            self.send("")
            self.assertEqual(self.process.stdout.readline(), "equal\n")
        self.finish()

    def test_memory_of_its_own_leaves_it_the_file_layer(self):
        self.start_python()
        self.tell("import mmap, os; own = os.memfd_create('own'); os.ftruncate(own, 4096); memory = mmap.mmap(own, 0)")
        self.move("node2")
        self.tell("file = open('data', 'rb', 0); [file.read(1) for _ in range(5000)]; memory[:3] = b'new'")
        self.assert_on("node2")
        self.assertLess(listed(self.process.pid)["calls"], 1000)
        self.assertEqual(self.value("open(f'/proc/self/fd/{own}', 'rb').read(3), file.tell()"), "b'new' 5000")

    def test_growing_goes_home(self):
        self.start_mapper("other = mmap.mmap(file.fileno(), 4096)")
        self.tell("other.resize(1 << 21); other[-1] = 9")
        self.assertEqual(self.data.read_bytes()[-1], 9)

    def test_a_truncated_file_raises_sigbus(self):
        self.start_mapper()
        os.truncate(self.data, 4096)
        self.assertEqual(self.value("memory[4095]"), "0")
        self.send("memory[4096]")
        self.assertEqual(self.process.wait(), -signal.SIGBUS)

    def test_a_child_that_is_born_away_shares_it(self):
        self.start_mapper("nameless = mmap.mmap(-1, 4096)", "out, into = os.pipe()",
                          "if not os.fork(): os.close(into); os.read(out, 1); os._exit(0)")
        self.tell("if not os.fork(): memory[0] = 1; nameless[0] = 2; os._exit(0)")
        self.assertEqual(self.value("os.wait()[1], memory[0], nameless[0]"), "0 1 2")
        self.assert_on("node2")

    def test_a_private_view_follows_after_a_round_trip(self):
        self.start_mapper("private = mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE); private[4096] = 5")
        self.tell("memory[0] = 1; memory[4096] = 2")
        self.move("node1")
        self.assertEqual(self.value("private[0], private[4096]"), "1 5")

    def test_blocked_sigbus_keeps_its_handler(self):
        self.start_mapper()
        self.tell("signal.signal(signal.SIGBUS, lambda *_: print('handled', end=' '))")
        self.tell("signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGBUS]); memory[0] += 1")
        self.assertEqual(self.value("signal.SIGBUS in signal.pthread_sigmask(signal.SIG_SETMASK, [])"), "True")
        self.assertEqual(self.value("signal.raise_signal(signal.SIGBUS), memory[0]"), "handled None 1")
        self.assert_on("node2")

    def test_threads_do_not_keep_missing_the_handler_of_sigbus(self):
        self.start_mapper("signal.signal(signal.SIGBUS, lambda *_: None)",
                          "def add(): signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGBUS]); memory[0] += 1")
        self.tell("thread = threading.Thread(target=add); thread.start(); thread.join()")
        self.assertEqual(self.value("signal.raise_signal(signal.SIGBUS), memory[0]"), "None 1")
        self.assertIn("SIGBUS", self.reason())

    def test_an_instruction_that_cannot_be_served_runs_at_home(self):
        self.start_mapper("libc.mprotect(at(0), 4096, 7); memory[:6] = bytes([0xb8, 42, 0, 0, 0, 0xc3])")
        self.assertEqual(self.value("ctypes.CFUNCTYPE(ctypes.c_int)(address)()"), "42")
        self.assert_on("node1")

    def test_too_many_accesses_send_it_home(self):
        self.start_mapper()
        self.tell("for i in range(200_000): memory[0] = (memory[0] + 1) % 251")
        self.assert_on("node1")
        self.assertEqual(self.data.read_bytes()[0], 200_000 % 251)
        self.assertRegex(self.reason(), r"^it used shared memory \d+ times a second: .*/data$")


class Copies(SharedCase):
    """A file that has not changed for a minute is copied. No call can set that time back, so these wait once."""
    MAPPING = "memory = mmap.mmap(os.open({!r}, os.O_RDONLY), 0, prot=mmap.PROT_READ)"

    @classmethod
    def setUpClass(cls):
        directory = Path(cls.enterClassContext(tempfile.TemporaryDirectory(dir="."))).resolve()
        cls.old_files = [directory / str(number) for number in range(20)]
        for file in cls.old_files:
            file.write_bytes(b"old".ljust(1 << 20))
        time.sleep(61)

    def start_reader(self, *lines, maps_away=False):
        self.data = self.old_files.pop()
        mapping = self.MAPPING.format(str(self.data))
        self.start_python()
        for line in (PRELUDE, "" if maps_away else mapping, *lines):
            self.tell(line)
        self.move("node2")
        self.tell(mapping if maps_away else "")
        self.tell("sum(memory[i] for i in range(100_000)); open('other', 'w').close()")
        self.assert_on("node2")

    def write_here(self):
        with open(self.data, "r+b") as file:
            file.write(b"new")

    def test_it_sees_a_change_that_it_is_told_of(self):
        def store_here():
            self.map_here()[:3] = b"new"
        for change in (self.write_here, store_here):
            for maps_away in (False, True):
                self.start_reader(maps_away=maps_away)
                change()
                self.assertEqual(self.value("memory[:3]"), "b'new'")
                self.assertRegex(self.reason(), f"^a file that it maps has changed: .*/{self.data.name}$")

    def test_it_leaves_again_with_a_remote_mapping(self):
        self.start_reader()
        self.write_here()
        self.tell("")
        self.until(lambda: where(self.process.pid) == "node1")
        self.move("node3")
        self.map_here()[:3] = b"end"
        self.assertEqual(self.value("memory[:3]"), "b'end'")
        self.assert_on("node3")

    def test_it_sees_its_own_write(self):
        for maps_away in (False, True):
            self.start_reader(maps_away=maps_away)
            self.assertEqual(self.value(f"os.write(os.open({str(self.data)!r}, os.O_RDWR), b'own'), memory[:3]"),
                             "3 b'own'")

    def test_a_signal_tells_it(self):
        for setup, wait in (("signal.pthread_sigmask(signal.SIG_BLOCK, [10])", "signal.sigwait([10])"),
                            ("got = []; signal.signal(10, lambda *_: got.append(1))",
                             "any(got for _ in iter(int, 1))")):
            self.start_reader(setup)
            self.tell(f"print('waits', flush=True); {wait}; print(memory[:3])", "waits")
            self.write_here()
            self.process.send_signal(10)
            self.assertEqual(self.answer(), "b'new'")

    def test_remote_memory_tells_it(self):
        flag = self.map_here()
        self.start_reader("flag = mmap.mmap(os.open('data', os.O_RDWR), 0)")
        self.send("flag[1] = 1; any(time.sleep(0.02) or flag[0] for _ in iter(int, 1)); print(memory[:3])")
        self.until(lambda: flag[1])
        self.write_here()
        flag[0] = 1
        self.assertEqual(self.answer(), "b'new'")

    def test_it_sees_a_change_that_nobody_tells_it_of(self):
        for pause in ("0", "time.sleep(0.1)"):
            self.start_reader()
            self.tell(f"print('waits', flush=True); any({pause} or memory[:3] == b'new' for _ in iter(int, 1))",
                      "waits")
            self.write_here()
            self.until(lambda: where(self.process.pid) == "node1")
            self.assertEqual(self.process.stdout.readline(), "done\n")

    def test_it_moves_on_only_with_a_current_copy(self):
        self.start_reader()
        self.move("node3")
        self.assertEqual(self.value("memory[:3]"), "b'old'")
        self.assert_on("node3")
        self.write_here()
        run(OMCTL, "migrate", self.process.pid, "node2")
        self.assertEqual(self.value("memory[:3]"), "b'new'")

    def test_an_installed_file_is_watched_too(self):
        if not os.access("/usr/local/share", os.W_OK):
            self.skipTest("only root can install a file")
        self.data = Path(self.enterContext(tempfile.TemporaryDirectory(dir="/usr/local/share"))) / "table"
        self.data.write_bytes(b"old")
        self.start_python()
        self.tell(PRELUDE + "; " + self.MAPPING.format(str(self.data)))
        self.until(lambda: time.time() > self.data.stat().st_ctime + 6)
        self.move("node2")
        self.tell("end = time.time() + 2; any(memory[0] and time.time() > end for _ in iter(int, 1))")
        self.assert_on("node2")
        self.tell("print('waits', flush=True); any(memory[:3] == b'new' for _ in iter(int, 1))", "waits")
        self.write_here()
        self.until(lambda: where(self.process.pid) == "node1")
        self.assertEqual(self.process.stdout.readline(), "done\n")


class Locks(SharedCase):
    ROBUST = ("attributes = ctypes.create_string_buffer(8); libc.pthread_mutexattr_setpshared(attributes, 1); "
              "libc.pthread_mutexattr_setrobust(attributes, 1); "
              f"[libc.pthread_mutex_init(at({MUTEX_BYTES} * i), attributes) for i in range(3)]")

    def elsewhere(self, expression):
        """Evaluates it in a program that knows nothing of omig."""
        script = (f"{PRELUDE}; file = open('data', 'r+b'); memory = mmap.mmap(file.fileno(), 0); "
                  f"at = lambda offset: ctypes.byref(ctypes.c_char.from_buffer(memory), offset); print({expression})")
        return run(sys.executable, "-S", "-c", script, cwd=self.directory, env=PLAIN)[1].strip()

    def test_a_wait_follows_its_process_and_is_woken_from_home(self):
        self.start_mapper("libc.sem_init(at(0), 1, 0)")
        memory = self.map_here()
        self.send("print(libc.sem_wait(at(0)))")
        self.until(lambda: memory[4] == 1)
        for node in ("node3", "node1", "node2"):
            self.move(node)
        self.assertEqual(self.elsewhere("libc.sem_post(at(0))"), "0")
        self.assertEqual(self.answer(), "0")
        self.assert_on("node2")

    def test_a_wait_times_out_or_is_interrupted(self):
        self.start_mapper("libc.sem_init(at(0), 1, 0); signal.signal(signal.SIGALRM, lambda *_: None)")
        for operation in (0, 128):
            wait = f"libc.syscall(202, at(0), {operation}, 0, (ctypes.c_long * 2)(0, 1000000)), ctypes.get_errno()"
            self.assertEqual(self.value(wait), "-1 110")
        self.tell("signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)")
        self.assertEqual(self.value("libc.sem_wait(at(0)), ctypes.get_errno()"), "-1 4")
        self.assert_on("node2")

    def test_others_learn_that_an_owner_has_died(self):
        for last_line in (None, "os._exit(0)", "os.execv('/bin/true', ['true'])"):
            with self.subTest(last_line):
                self.start_mapper(self.ROBUST, "libc.pthread_mutex_lock(at(0))")
                self.tell(f"libc.pthread_mutex_lock(at({MUTEX_BYTES}))")
                self.move("node3")
                self.send(last_line) if last_line else self.process.kill()
                self.process.wait()
                trying = f"[libc.pthread_mutex_trylock(at({MUTEX_BYTES} * i)) for i in range(3)]"
                self.assertEqual(self.elsewhere(trying), str([OWNER_DIED, OWNER_DIED, 0]))

    def test_a_third_robust_mutex_is_taken_at_home(self):
        self.start_mapper(self.ROBUST)
        for i, node in enumerate(["node2", "node2", "node1"]):
            self.assertEqual(self.value(f"libc.pthread_mutex_lock(at({MUTEX_BYTES * i}))"), "0")
            self.assert_on(node)


class Libraries(SharedCase):
    def test_pool_workers_work_away(self):
        self.start_python()
        self.tell("import multiprocessing; pool = multiprocessing.get_context('fork').Pool(2)")
        workers = self.value("*[child.pid for child in multiprocessing.active_children()]").split()
        for pid, node in zip(workers, ("node2", "node3")):
            self.assertEqual(run(OMCTL, "migrate", pid, node), (0, ""))
        self.assertEqual(self.value("pool.map(abs, range(-6, 0), 1)"), "[6, 5, 4, 3, 2, 1]")
        self.assertEqual([where(pid) for pid in workers], ["node2", "node3"])
        self.tell("pool.close(); pool.join()")
        self.finish()

    def test_named_shared_memory(self):
        block = SharedMemory(create=True, size=4096)
        self.addCleanup(block.unlink)
        self.start_python()
        self.tell("from multiprocessing import resource_tracker, shared_memory")
        self.tell("resource_tracker.register = lambda *_: None")  # The block is not for it to remove.
        self.tell(f"block = shared_memory.SharedMemory({block.name!r}); memory = block.buf")
        for number, node in enumerate(("node2", "node3")):
            self.move(node)
            block.buf[0] = 20 + number
            self.tell("memory[1] = memory[0] + 1")
            self.assertEqual(block.buf[1], 21 + number)
            self.assert_on(node)

    def test_a_process_is_brought_home_for_one_that_reads_its_memory(self):
        self.start_python()
        self.tell(PRELUDE + "; text = ctypes.create_string_buffer(b'at home')")
        address = int(self.value("ctypes.addressof(text)"))
        ours = ctypes.create_string_buffer(4)
        vectors = [(ctypes.c_size_t * 2)(at, 4) for at in (ctypes.addressof(ours), address)]
        one, libc = ctypes.c_long(1), ctypes.CDLL(None)
        arguments = (self.process.pid, vectors[0], one, vectors[1], one, ctypes.c_long(0))
        self.move("node2")
        self.tell("text.value = b'away'")
        self.assertEqual((libc.process_vm_readv(*arguments), ours.raw), (4, b"away"))
        self.move("node3")
        ours.raw = b"mine"
        self.assertEqual((libc.process_vm_writev(*arguments), self.value("text.value")), (4, "b'mine'"))

    def test_jstat_follows_a_moved_jvm(self):
        if not shutil.which("jstat"):
            self.skipTest("no JDK is installed")
        (self.directory / "Collect.java").write_text("""class Collect { public static void main(String[] words) {
            var lines = new java.util.Scanner(System.in);
            for (System.out.println("ready"); lines.hasNextLine(); System.out.println("done"))
                for (int left = Integer.parseInt(lines.nextLine()); left > 0; --left) System.gc(); } }""")
        self.start("java", "-XX:+UseSerialGC", "-Xmx64m", "Collect.java")

        def collections():
            names, values = run("jstat", "-gc", self.process.pid, env=PLAIN)[1].splitlines()
            return int(dict(zip(names.split(), values.split()))["FGC"])
        before = collections()
        self.move("node2")
        self.tell("3")
        self.assert_on("node2")
        self.until(lambda: collections() == before + 3)


class Stress(SharedCase):
    MOVES = int(os.environ.get("OMIG_STRESS_MOVES", "30"))
    WORKERS = 4

    def test_counters_and_messages_under_random_moves(self):
        self.start(self.compile("stress"), str(SEED))
        memory = self.map_here()
        self.addCleanup(memory.__setitem__, 0, 1)
        choices = random.Random(SEED)
        rounds_away = 0
        for _ in range(self.MOVES):
            worker = choices.randrange(self.WORKERS)
            node = choices.choice(["node1", "node2", "node3", "node2", "node3"])
            pid = struct.unpack_from("q", memory, 8 * (1 + worker))[0]
            run(OMCTL, "migrate", pid, node)
            for number in choices.choice([[], [signal.SIGUSR1] * 3, [signal.SIGSTOP, signal.SIGCONT]]):
                with suppress(ProcessLookupError):  # After a failure the workers end, and the output tells why.
                    os.kill(pid, number)
            at = 8 * (1 + self.WORKERS + worker)
            before = struct.unpack_from("q", memory, at)[0]
            self.until(lambda: memory[0] or struct.unpack_from("q", memory, at)[0] > before + 4)
            rounds_away += node != "node1" and where(pid) == node
        memory[0] = 1
        self.assertEqual((self.process.communicate()[0], self.process.returncode), ("", 0), f"seed {SEED}")
        self.assertGreater(rounds_away, self.MOVES // 5, f"seed {SEED}")


class Databases(SharedCase):
    """One side writes at home without omig's knowledge, while the other writes too and is moved every 100 ms."""
    ROUNDS = 30

    def rounds(self, write_here, line):
        rounds_away = 0
        for number in range(self.ROUNDS):
            began = time.monotonic()
            self.send(line)
            node = ["node2", "node3", "node1"][number % 3]
            run(OMCTL, "migrate", self.process.pid, node)
            write_here()
            self.assertEqual(self.process.stdout.readline(), "done\n")
            self.tell(line)
            rounds_away += where(self.process.pid) != "node1"
            while time.monotonic() < began + 0.1:
                write_here()
        self.assertGreater(rounds_away, 0)

    def test_sqlite_with_a_write_ahead_log(self):
        base = sqlite3.connect(self.directory / "base.db", isolation_level=None, timeout=60)
        self.addCleanup(base.close)
        base.executescript("pragma journal_mode=wal; pragma synchronous=off; create table t(who, pad)")
        self.start_python()
        self.tell("import sqlite3; base = sqlite3.connect('base.db', isolation_level=None, timeout=60)")
        self.rounds(lambda: base.execute("insert into t values('home', 0)"),
                    "base.execute(\"insert into t values('guest', zeroblob(3000))\")")
        self.assertEqual(self.value("*base.execute('select count(*) from t').fetchone()"),
                         str(base.total_changes + 2 * self.ROUNDS))
        self.assertEqual(base.execute("pragma integrity_check").fetchall(), [("ok",)])

    def test_lmdb(self):
        opening = "import lmdb; base = lmdb.open('base', map_size=1 << 26, sync=False)"
        count = "with base.begin(write=True) as t: t.put(b'n', b'%d' % (int(t.get(b'n', b'0')) + 1))"
        if run("/usr/bin/python3", "-c", "import lmdb")[0] != 0:
            self.skipTest("python3-lmdb is not installed")
        self.start("/usr/bin/python3", "-c", INTERPRETER, env=PLAIN)
        self.tell(opening)
        writer, written = self.process, []

        def write_here():
            print(count, file=writer.stdin, flush=True)
            written.append(writer.stdout.readline())
        self.start("/usr/bin/python3", "-c", INTERPRETER)
        self.tell(opening)
        self.rounds(write_here, count)
        self.assertEqual(self.value("int(base.begin().get(b'n'))"), str(written.count("done\n") + 2 * self.ROUNDS))


if __name__ == "__main__":
    unittest.main()
