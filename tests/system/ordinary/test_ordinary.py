# SPDX-License-Identifier: Apache-2.0
"""Programs that need a compiler, special limits or an observer at home. These tests run on node 1 of a lab."""
import fcntl
import mmap
import os
import resource
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

OMCTL = os.environ["OMCTL"]
LIBRARY = os.environ["LD_PRELOAD"]
PLAIN = {name: value for name, value in os.environ.items() if name not in ("LD_PRELOAD", "ASAN_OPTIONS")}
INTERPRETER = "print('ready', flush=True)\nfor line in open(0): exec(line); print('done', flush=True)"


def run(*words, **options):
    done = subprocess.run([str(word) for word in words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          check=False, **options)
    return done.returncode, done.stdout


class Case(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(dir=".")))

    def build(self, compiler, *flags):
        program = self.directory.resolve() / "subject"
        if not shutil.which(compiler):
            self.skipTest(f"{compiler} is not installed")
        status, output = run(compiler, "-std=c23", Path(__file__).with_name("subject.c"), "-pthread", "-o", program,
                             *flags)
        if status != 0 and "cannot find" in output:
            self.skipTest(output)
        self.assertEqual(status, 0, output)
        return program

    def start(self, *words, **options):
        self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                        text=True, cwd=self.directory, **options)
        self.enterContext(self.process)
        self.addCleanup(self.process.kill)
        self.assertEqual(self.process.stdout.readline(), "ready\n")

    def start_python(self):
        self.start(sys.executable, "-S", "-c", INTERPRETER)

    def tell(self, line, answer="done"):
        print(line, file=self.process.stdin, flush=True)
        self.assertEqual(self.process.stdout.readline(), f"{answer}\n")

    def finish(self):
        self.assertEqual((self.process.communicate()[0], self.process.returncode), ("", 0))

    def move(self, node):
        self.assertEqual(run(OMCTL, "migrate", self.process.pid, node), (0, ""))

    def assert_on(self, node):
        self.assertEqual(run(OMCTL, "where", self.process.pid), (0, node + "\n"))

    def proc(self, name):
        return Path(f"/proc/{self.process.pid}/{name}").read_text()

    def until(self, condition):
        end = time.monotonic() + 30
        while not condition():
            self.assertLess(time.monotonic(), end, "it has not come true")
            time.sleep(0.02)  # This is only the interval of asking.


class Loader(Case):
    """The loader of a program that cannot use the library says nothing."""

    def compare(self, *words):
        native = run(*words, env=PLAIN)
        self.assertEqual(native[0], 0, native[1])
        for how in (["env", "LD_PRELOAD=" + LIBRARY], [OMCTL, "run", "--"], [OMCTL, "run", "-n", "node2", "--"]):
            if how[0] == OMCTL or words[0] == sys.executable:
                self.assertEqual(run(*how, *words, env=PLAIN), native, how)

    def test_32_bit_programs(self):
        program = next((p for p in ("/lib32/libc.so.6", "/lib/i386-linux-gnu/libc.so.6") if os.path.exists(p)), None)
        if program is None:
            self.skipTest("no 32-bit C library is installed")
        script = self.directory / "script"
        script.write_text(f"#! {program}\n")
        script.chmod(0o700)
        self.compare(program)
        self.compare(sys.executable, "-S", "-c", f"""
import ctypes, os, subprocess
program = {program!r}
os.environ["PATH"] += ":" + os.path.dirname(program)
c, name = ctypes.CDLL(None), os.path.basename(program).encode()
words, environment = (ctypes.c_char_p * 2)(name), ctypes.c_void_p.in_dll(c, "environ")
subprocess.run(program), subprocess.run({str(script)!r}), os.system(program)
os.waitpid(os.posix_spawn(program, ["x"], os.environ), 0)
os.waitpid(os.posix_spawnp(name, ["x"], os.environ), 0)
for start in (lambda: os.execve(os.open(program, 0), ["x"], os.environ), lambda: c.execvp(name, words),
              lambda: c.execvpe(name, words, environment), lambda: c.execlp(name, name, None),
              lambda: c.execl(program.encode(), name, None),
              lambda: c.execle(program.encode(), name, None, environment)):
    assert os.waitpid(os.fork() or start(), 0)[1] == 0
""")

    def test_a_chroot_without_the_library(self):
        if os.geteuid() != 0:
            self.skipTest("only root may chroot")
        for path in ["/bin/sh"] + [word for word in run("ldd", "/bin/sh", env=PLAIN)[1].split() if word[0] == "/"]:
            (self.directory / path[1:]).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, self.directory / path[1:])
        self.compare(sys.executable, "-S", "-c", f"""
import os
os.chroot({str(self.directory)!r})
os.chdir("/")
os.system("echo by system")
os.execve("/bin/sh", ["sh", "-c", "echo by execve"], os.environ)
""")

    def test_the_library_leaves_no_hole_for_other_mappings(self):
        self.start_python()
        lines = [line for line in self.proc("maps").splitlines() if "libomig" in line and not line.startswith("4800")]
        starts, ends = zip(*(line.split()[0].split("-") for line in lines))
        self.assertEqual(starts[1:], ends[:-1])

    def test_other_libraries_stay_preloaded(self):
        if not os.path.exists("/lib32/libc.so.6"):
            self.skipTest("no 32-bit C library is installed")
        for value in (f"{LIBRARY}:/other.so", f"/other.so {LIBRARY}"):
            output = run("env", "LD_PRELOAD=" + value, "/lib32/libc.so.6")[1]
            self.assertIn("'/other.so'", output)
            self.assertNotIn("libomig", output)


class Rings(Case):
    SOURCE = """
#include <unistd.h>
long make_ring(void) { unsigned parameters[30] = {0}; return syscall(425, 8, parameters); }
void FUNCTION(void) {}
"""

    def make_ring(self, function, **options):
        library = self.directory.resolve() / f"{function}.so"
        (self.directory / "ring.c").write_text(self.SOURCE.replace("FUNCTION", function))
        self.assertEqual(run("gcc", "-shared", "-fPIC", self.directory / "ring.c", "-o", library), (0, ""))
        self.start(sys.executable, "-S", "-c", INTERPRETER, **options)
        self.tell(f"import ctypes; has_ring = ctypes.CDLL({str(library)!r}).make_ring() >= 0")
        print("print(has_ring)", file=self.process.stdin, flush=True)
        return self.process.stdout.readline() == "True\n"

    def test_libuv_gets_none_and_can_move_and_others_get_theirs(self):
        if not self.make_ring("uv_loop_init", env=PLAIN):
            self.skipTest("this kernel forbids io_uring")
        self.assertFalse(self.make_ring("uv_loop_init"))
        self.move("node2")
        self.assertTrue(self.make_ring("other"))
        self.assertTrue(self.make_ring("uv_loop_init", env={**os.environ, "OMIG_DISABLE": "1"}))


class Wrappers(Case):
    def compile(self, name, source, *flags):
        path = self.directory.resolve() / name
        self.assertEqual(run("gcc", "-O2", "-pthread", "-xc", "-", "-xnone", "-o", path, *flags, input=source), (0, ""))
        return path

    def test_syscall_does_not_write_to_the_stack_of_its_caller(self):
        # The place of a seventh argument is the first word of a read-only page.
        program = self.compile("stack", r"""
#include <sys/mman.h>
#include <unistd.h>
int main(void) {
  char* top = (char*)mmap(0, 17 * 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0) + 16 * 4096;
  mprotect(top, 4096, PROT_READ);
  asm volatile("mov %0, %%rsp; call *%1" : : "r"(top), "r"(syscall), "D"(231L), "S"(0L));  // This is exit_group(0).
}""")
        self.assertEqual(run(program), (0, ""))

    def test_first_calls_neither_wait_for_dlopen_nor_discard_its_error(self):
        plugin = self.compile("plugin.so", """
#include <pthread.h>
#include <unistd.h>
static void* work(void* none) { return write(1, "worker ", 7) == 7 ? none : 0; }
__attribute__((constructor)) static void start(void) {
  pthread_t worker;
  pthread_create(&worker, 0, work, 0);
  pthread_join(worker, 0);
}
""", "-shared", "-fPIC")
        library = self.compile("library.so", f"""
#include <dlfcn.h>
#include <stdio.h>
__attribute__((constructor)) static void load(void) {{
  dlopen("{plugin}", RTLD_NOW);
  dlopen("/absent.so", RTLD_NOW);
  fflush(stdout);
  printf("%.10s", dlerror());
}}""", "-shared", "-fPIC", "-ldl")
        self.assertEqual(run("true", env={**os.environ, "LD_PRELOAD": f"{LIBRARY}:{library}"}, timeout=60),
                         (0, "worker /absent.so"))

    def test_they_pass_a_library_with_an_obsolete_version_and_one_below_its_link_address(self):
        versions = self.directory / "versions"
        versions.write_text("OLD { raise; };")
        obsolete = self.compile("obsolete.so", 'int old(int n) { return n + 42; } asm(".symver old,raise@OLD");',
                                "-shared", "-fPIC", f"-Wl,--version-script={versions}")
        high = self.compile("high.so", "int high;", "-shared", "-Wl,-Ttext-segment=0x7ffffffff000")
        program = self.compile("raises", "int raise(int); int main(void) { return raise(0); }")
        for library in obsolete, high:
            self.assertEqual(run(program, env={**os.environ, "LD_PRELOAD": f"{LIBRARY}:{library}"}), (0, ""))

    def test_a_later_wrapper_sees_every_call_away_however_it_was_linked(self):
        program = self.compile("writer", """
#include <fcntl.h>
#include <unistd.h>
int main(int count, char** words) {
  const int file = creat(words[1], 0600);
  for (int i = 0; i < 200; ++i)
    if (write(file, "x", 1) != 1) return 1;
}""")
        wrapper = """
#include <stdio.h>
#include <sys/syscall.h>
long syscall(long, ...);
static int calls;
static long counted(int fd, const void* bytes, long count) { return ++calls, syscall(SYS_write, fd, bytes, count); }
static void* choose(void) { return counted; }
long write(int, const void*, long) __attribute__((KIND));
__attribute__((destructor)) static void report(void) { if (calls != 0) printf("%d", calls); }
"""
        versions = self.directory / "versions"
        versions.write_text("GLIBC_2.2.5 { write; };")
        plain = '-DKIND=alias("counted")'
        for flags in ([plain], ['-DKIND=ifunc("choose")'], [plain, "-Wl,--hash-style=sysv"],
                      [plain, f"-Wl,--version-script={versions}"]):
            with self.subTest(flags):
                library = self.compile("wrapper.so", wrapper, "-shared", "-fPIC", *flags)
                launcher = [OMCTL, "run", "-n", "node2", "--lock", "--", "env", f"LD_PRELOAD={LIBRARY}:{library}"]
                self.assertEqual(run(*launcher, program, self.directory / "output"), (0, "200"))


class Instrumented(Case):
    def travel(self, program, **variables):
        for launcher in (["env"], ["env", "LD_PRELOAD=" + LIBRARY], [OMCTL, "run", "-n", "node3", "--"]):
            self.start(*launcher, program, env=PLAIN | variables)
            self.assert_on("node3" if launcher[0] == OMCTL else "node1")
            for node in ("node2", "node3", "home", "node2"):
                self.tell("start 3", 3)
                self.move(node)
                self.tell("join 0", 3)
            self.assert_on("node2")
            self.finish()

    def test_address_sanitizer_with_options_of_its_own(self):
        self.travel(self.build("gcc", "-fsanitize=address"), ASAN_OPTIONS="detect_leaks=1")

    def test_every_sanitizer_of_gcc(self):
        for kind in ("address", "leak", "thread", "undefined"):
            with self.subTest(kind):
                self.travel(self.build("gcc", "-fsanitize=" + kind))

    def test_every_sanitizer_of_clang(self):
        for kind in ("address", "leak", "memory", "safe-stack", "thread", "undefined"):
            with self.subTest(kind):
                self.travel(self.build("clang-22", "-fsanitize=" + kind))

    def test_a_move_before_the_sanitizer_has_started_does_no_harm(self):
        """The loader waits at a FIFO that it is to preload, and goes on without it."""
        gate = self.directory / "gate"
        os.mkfifo(gate)
        with subprocess.Popen([self.build("gcc", "-fsanitize=thread")], env=PLAIN | {"LD_PRELOAD": str(gate)},
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
            self.addCleanup(process.kill)
            with open(gate, "wb"):
                refusal = run(OMCTL, "migrate", process.pid, "node2")[1]
            self.assertEqual(process.stdout.readline(), b"ready\n")
            self.assertIn("its sanitizer has not started yet", refusal)

    def test_an_emulated_program_counts_its_time_once(self):
        qemu = shutil.which("qemu-x86_64") or shutil.which("qemu-x86_64-static")
        if not qemu:
            self.skipTest("qemu-user is not installed")
        script = ("import sys, time\nwhile time.process_time() < 1: pass\n"
                  "for _ in sys.stdin: print(max(time.process_time() for _ in range(50)), flush=True)")
        process = self.enterContext(subprocess.Popen([OMCTL, "run", "--home", qemu, sys.executable, "-Sc", script],
                                                     stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

        def cpu_time():
            print(file=process.stdin, flush=True)
            return float(process.stdout.readline())
        at_home = cpu_time()
        self.assertEqual(run(OMCTL, "migrate", process.pid, "node2")[0], 0)
        self.assertAlmostEqual(cpu_time(), at_home, delta=at_home / 2)

    def test_valgrind_has_nothing_to_report(self):
        if not shutil.which("valgrind"):
            self.skipTest("valgrind is not installed")
        self.start("valgrind", "-q", "--vgdb=no", self.build("gcc"))
        for node in ("node2", "home"):
            self.move(node)
            self.tell("burn 10", 10)
        self.finish()

    def test_gprof_has_the_time_of_all_nodes(self):
        program = self.build("gcc", "-pg")
        self.start(program)
        for node in ("node2", "node3", "home"):
            self.move(node)
            self.tell("burn 300", 300)
        self.finish()
        table = run("gprof", "--brief", "--flat-profile", program, self.directory / "gmon.out")[1]
        seconds = float(next(line for line in table.splitlines() if line.endswith(" burn")).split()[2])
        self.assertTrue(0.65 < seconds < 1.3, table)


class Limits(Case):
    def assert_refused(self, reason):
        before = self.proc("maps")
        status, output = run(OMCTL, "migrate", self.process.pid, "node2")
        self.assertNotEqual(status, 0)
        self.assertIn(reason, output)
        self.assertEqual(self.proc("maps"), before)

    def test_4096_threads_move(self):
        if resource.getrlimit(resource.RLIMIT_NOFILE)[1] < 13_000:
            self.skipTest("the hard limit of descriptors is too low")
        self.start(self.build("cc"))
        self.tell("start 4096", 4096)
        for node in ("node2", "node3", "home", "node2"):
            self.move(node)
        self.tell("join 0", 4096)
        self.tell("start 1100", 1100)
        self.assert_on("node2")
        self.move("home")
        self.tell("join 0", 1100)
        self.finish()

    def test_too_many_threads(self):
        self.start(self.build("cc"))
        self.tell("start 5120", 5120)
        self.assert_refused("it has 5121 threads, and at most 5120 can move")
        self.assertIn("5121 threads", run(OMCTL, "why", self.process.pid)[1])
        self.tell("join 0", 5120)
        self.move("node2")
        self.finish()

    def test_too_few_descriptors(self):
        self.start(self.build("cc"))
        resource.prlimit(self.process.pid, resource.RLIMIT_NOFILE, (1024, 1024))
        self.tell("start 94", 94)
        self.assert_refused("a move needs 97 descriptors in it, and its hard limit of 1024 leaves 96")
        self.tell("join 0", 94)
        self.tell("start 93", 93)
        self.move("node2")
        self.tell("join 0", 93)
        self.finish()

    def test_too_many_mappings(self):
        if int(Path("/proc/sys/vm/max_map_count").read_text()) > 2_000_000:
            self.skipTest("vm.max_map_count is too high to be reached")
        self.start(self.build("cc"))
        self.tell("fill 4", 4)
        self.assert_refused(" mappings")

    def test_a_refusal_after_the_freeze_leaves_nothing(self):
        self.start_python()
        # This is a timer on its parent's CPU time.
        self.tell("import ctypes, os; c = ctypes.CDLL(None); t = ctypes.c_void_p()")
        self.tell("assert c.timer_create(~os.getppid() << 3 | 2, None, ctypes.byref(t)) == 0")
        self.assert_refused("a timer on a CPU clock")
        self.tell("c.timer_delete(t)")
        self.move("node2")


class SeenFromHome(Case):
    def test_the_title_follows(self):
        self.start("perl", "-e", r'$| = 1; print "ready\n"; while (<STDIN>) { chomp; $0 = $_; print "done\n" }')
        for node, title in (("node2", "worker: idle"), ("node2", "x" * 300), ("node3", "worker: job 17")):
            self.move(node)
            self.tell(title)
            self.until(lambda title=title: self.proc("cmdline").strip("\0 ") == title)
            self.assert_on(node)

    def test_a_file_is_free_although_the_program_makes_no_call(self):
        path = self.directory / "data"
        path.write_text("text")
        self.start_python()
        mapping = "f = open('data'); m = mmap.mmap(f.fileno(), 0, prot=1, flags=mmap.MAP_PRIVATE); f.close()"
        self.tell(f"import mmap; {mapping}; early = m")
        self.move("node2")
        self.tell(mapping)
        self.assertEqual(self.proc("maps").count(str(path.resolve())), 2)
        print("m.close(); early.close(); all(iter(lambda: 1, 0))", file=self.process.stdin, flush=True)
        self.until(lambda: str(path.resolve()) not in self.proc("maps"))
        self.assert_on("node2")

    def interrupt_partly_done_write(self, meanwhile):
        os.mkfifo(self.directory / "fifo")
        fifo = self.enterContext(open(self.directory / "fifo", "r+b", buffering=0))
        self.tell("import os, signal as s; s.signal(s.SIGUSR1, lambda *_: 0); s.siginterrupt(s.SIGUSR1, False)")
        print("print(os.write(os.open('fifo', 1), bytes(1 << 22)))", file=self.process.stdin, flush=True)
        self.until(lambda: not select.select([], [fifo], [], 0)[1])
        meanwhile()
        self.until(lambda: "\nState:\tS" in self.proc("status"))
        self.process.send_signal(signal.SIGUSR1)
        self.assertEqual(self.process.communicate(timeout=30)[0], f"{fcntl.fcntl(fifo, fcntl.F_GETPIPE_SZ)}\ndone\n")

    def test_a_handler_ends_a_partly_done_write_after_a_return(self):
        self.start_python()
        self.interrupt_partly_done_write(lambda: [self.move(node) for node in ("node2", "home", "node3", "home")])

    def test_a_handler_ends_a_partly_done_write_after_a_refusal(self):
        self.start_python()
        # A timer on its parent's CPU time is found only after the freeze.
        self.tell("import ctypes as c, os; c.CDLL(None).timer_create(~os.getppid() << 3 | 2, None, (c.c_long * 1)())")
        self.interrupt_partly_done_write(
            lambda: self.assertIn("a timer on a CPU clock", run(OMCTL, "migrate", self.process.pid, "node2")[1]))

    def test_a_lock_ends_with_its_mapping(self):
        self.start_python()
        self.move("node2")
        self.tell("import fcntl, mmap; f = open('data', 'w+'); f.write('text'); f.flush(); fcntl.flock(f, 2)")
        self.tell("m = mmap.mmap(f.fileno(), 0, flags=mmap.MAP_PRIVATE); f.close()")
        with open(self.directory / "data") as ours:
            self.assertRaises(BlockingIOError, fcntl.flock, ours, fcntl.LOCK_EX | fcntl.LOCK_NB)
            self.tell("m.close()")
            fcntl.flock(ours, fcntl.LOCK_EX | fcntl.LOCK_NB)
        self.assert_on("node2")

    def test_a_guard_region_in_shared_memory_needs_home(self):
        self.start_python()
        self.tell("import mmap; m = mmap.mmap(-1, 4 << 12); m[:] = bytes([5]) * len(m)")
        try:
            mmap.mmap(-1, 1 << 12).madvise(102)
        except OSError:
            self.skipTest("this kernel has no guard regions in shared memory")
        self.move("node2")
        self.tell("private = mmap.mmap(-1, 1 << 12, mmap.MAP_PRIVATE); private.madvise(102)")
        self.assert_on("node2")
        self.tell("m.madvise(102, 1 << 12, 1 << 12)")
        self.assert_on("node1")
        if " gu" in self.proc("smaps"):
            self.assertIn("guard region", run(OMCTL, "migrate", self.process.pid, "node2")[1])
        self.tell("assert m[3 << 12] == 5")

    def test_many_short_mappings_bring_it_home_and_lasting_ones_do_not(self):
        (self.directory / "data").write_bytes(bytes(1 << 20))
        self.start_python()
        self.move("node2")
        # A file that is open for writing is not cached.
        self.tell("import mmap; f = open('data', 'r+'); make = lambda: mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, 1)")
        self.tell("kept = [make() for _ in range(70)]; kept.clear()")
        self.assert_on("node2")
        self.tell("for _ in range(2000): make().close()")
        self.assertIn("maps and unmaps files", run(OMCTL, "why", self.process.pid)[1])
        self.assert_on("node1")

    def test_the_peak_reaches_a_parent_without_the_library(self):
        for last in ("node2", "home"):
            parent = "import os, sys; print(os.wait4(os.spawnv(1, sys.argv[1], sys.argv[1:]), 0)[2].ru_maxrss >> 10)"
            child = f"import os; b'x'.ljust(200 << 20); os.system(f'{OMCTL} migrate {{os.getpid()}} {last}')"
            output = run(sys.executable, "-S", "-c", parent, OMCTL, "run", "-n", "node2", "--", sys.executable, "-S",
                         "-c", child, env=PLAIN)[1]
            self.assertIn(int(output), range(200, 230))

    def test_the_way_to_a_debugger_that_omctl_names(self):
        if not shutil.which("gdb"):
            self.skipTest("gdb is not installed")
        self.assertIn("omctl migrate 4711 home && gdb -p 4711", run(OMCTL, "migrate", "--help")[1])
        self.start(self.build("cc", "-g"))
        self.move("node2")
        self.move("home")
        self.assertIn(" in main ()", run("gdb", "-nx", "-batch", "-p", self.process.pid, "-ex", "bt", env=PLAIN)[1])
        self.move("node3")
        self.assertIn(" in main ()", run(OMCTL, "run", "--", "gdb", "-nx", "-batch", "-p", self.process.pid,
                                         "-ex", "bt", env=PLAIN)[1])
        self.assert_on("node1")
        self.finish()


if __name__ == "__main__":
    unittest.main()
