# SPDX-License-Identifier: Apache-2.0
"""What ordinary programs do again and again: its results, and how often it waits for home."""
import itertools
import os
import random
import resource
import shutil
import subprocess
import sys
import sysconfig
import unittest
from pathlib import Path

from workers import Case, homed, waits_in, waits_of

OPENERS = """
#include <fcntl.h>
#include <pthread.h>
#include <unistd.h>
pthread_barrier_t start;
void* open_often(void* path) {
  for (int round = 0; round < 20; ++round) {
    pthread_barrier_wait(&start);
    close(open(path, O_RDONLY));
    for (int i = 0; i < 200; ++i) close(open("d/f", O_RDONLY));
  }
  return 0;
}
int run(void) {
  pthread_t threads[8];
  pthread_barrier_init(&start, 0, 8);
  for (int i = 0; i < 8; ++i) pthread_create(&threads[i], 0, open_often, i == 0 ? "/dev/zero" : "d/f");
  for (int i = 0; i < 8; ++i) pthread_join(threads[i], 0);
  return 0;
}
"""


class FileHabits(Case):
    def open_two(self, flags):
        self.once(f"a, b = (os.open(f'{{os.getpid()}}-{{n}}', os.O_CREAT | {flags}) for n in 'ab')")

    def test_captured_output_is_read_back_and_emptied(self):
        self.open_two("os.O_RDWR")
        self.once("def take(fd):\n size = os.fstat(fd).st_size; os.lseek(fd, 0, 0)\n"
                  " text = os.read(fd, 99); os.lseek(fd, 0, 0); os.ftruncate(fd, 0)\n return size, text")
        self.same("os.write(a, b'first')", "take(a), take(b), take(a)", "os.write(b, b'x')", "take(a), take(b)",
                  "os.write(a, b'long')", "os.ftruncate(a, 0)", "os.write(a, b'y')", "take(a)")
        self.assertEqual(os.path.getsize(f"{self.away.pid}-a"), 0)
        # One round trip describes both files.
        self.assertLess(waits_in(self.away, "for _ in range(50): take(a), take(b)"), 80)

    def test_a_shell_redirects_beside_an_inherited_output(self):
        """dash closes its output before it puts another in its place, and bash does not."""
        for closes in True, False:
            with self.subTest(closes=closes):
                self.open_two("os.O_WRONLY | os.O_TRUNC")
                self.away.move("node3" if closes else "node2")
                self.once("def redirect():\n saved = fcntl.fcntl(a, fcntl.F_DUPFD, 50)\n"
                          f" if {closes}: os.close(a)\n"
                          " os.dup2(b, a); os.write(a, b'b'); os.dup2(saved, a); os.close(saved)")
                step = "for _ in range(50): redirect()"
                self.native.run(step)
                self.assertLess(waits_in(self.away, step), 25)
                self.once("os.write(a, b'a')", "cat(f'{os.getpid()}-a'), cat(f'{os.getpid()}-b')")

    def test_every_possible_descriptor_is_closed(self):
        """Daemons and the children of some runtimes do that, up to a limit that may be a million."""
        most = min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 5000)
        self.once(f"resource.setrlimit(resource.RLIMIT_NOFILE, ({most}, {most}))", "import socket; s = socket.socket()",
                  f"def close_all(): return [n for n in range(-2, {most}) if n not in (0, 1, 2) and close(n) == 0]",
                  "close = ctypes.CDLL(None).close", f"os.dup2(s.fileno(), {most - 200})")
        self.away.move("node3")
        for high in f"os.dup2(os.open('d/f', 0), {most - 1})", f"fcntl.fcntl(0, fcntl.F_DUPFD, {most - 150})":
            self.once("stat('d/f')", high, "close_all()")
        self.away.move("node2")
        self.once("stat('d/f')", f"os.dup2(0, {most - 1})")
        self.assertLess(waits_in(self.away, "got = close_all()"), 50)
        self.assertEqual(self.away.run("got"), [str([most - 1])])

    def test_a_lock_beside_a_memfd_leaves_opens_here(self):
        self.open_two("os.O_RDWR")
        self.once("stat('d/f')", "fcntl.flock(a, fcntl.LOCK_SH)", "memory = os.memfd_create('unknown')")
        self.assertLess(waits_in(self.away, "for _ in range(100): cat('d/f')"), 30)

    def test_a_resolvers_sendmmsg_leaves_an_inherited_offset_here(self):
        Path("input").write_bytes(bytes(400_000))
        with open("input") as inherited:
            worker = self.worker(pass_fds=[fd := inherited.fileno()])
        worker.move("node2")
        self.assertEqual(worker.run("import socket; ends = socket.socketpair(type=socket.SOCK_DGRAM)",
                                    "ctypes.CDLL(None).sendmmsg(ends[0].fileno(), bytes(64), 0, 0)")[1], "0")
        self.assertLess(waits_in(worker, f"while os.read({fd}, 1000): pass"), 50)

    def test_a_program_with_threads_maps_a_growing_file_again(self):
        self.once("import threading; threading.Thread(target=threading.Event().wait, daemon=True).start()",
                  "libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.c_void_p",
                  "def map_file(): return ctypes.string_at(libc.mmap(0, 4096, 1, mmap.MAP_PRIVATE, fd, 0), 12)",
                  "fd = os.open('d/f', os.O_RDONLY)", "map_file()")
        with open("d/f", "a") as growing:
            print("more", file=growing, flush=True)
            self.assertIn("firstmore", self.once("map_file()")[0])

    def test_a_long_write_outlasts_the_marking_of_its_descriptor(self):
        self.once("import threading; r, w = os.pipe(); libc = ctypes.CDLL(None)",
                  "def read_all():\n os.read(r, 1); libc.syscall(436, 3, 1000, 4)\n while os.read(r, 1 << 16): pass",
                  "os.set_blocking(w, False); os.write(w, bytes(200_000)); os.set_blocking(w, True)",
                  "os.read(r, 1 << 16) and None", "reader = threading.Thread(target=read_all); reader.start()")
        self.assertEqual(self.once("os.write(w, bytes(8 << 20))", "os.close(w), reader.join()")[0], str(8 << 20))

    def test_ids_are_repeated_outside_the_session(self):
        self.away.move("home")
        self.once("fcntl.fcntl(os.open('d/f', os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_RDLCK)", "events = os.eventfd(0)")
        self.away.move("node2")
        self.once("stat('d')")
        self.assertIn("watches", homed({"op": "why", "pid": self.away.pid})["cache_off"])
        step = "for _ in range(50): os.eventfd_write(events, 1), os.getuid(), os.geteuid(), os.getgid(), os.getegid()"
        self.assertLess(waits_in(self.away, step), 70)

    def test_a_file_is_tried_as_a_tape(self):
        """`tar -r` does that. These are MTIOCTOP and MTIOCGET."""
        self.open_two("os.O_RDWR")
        self.assertEqual(self.once("fcntl.ioctl(a, 0x40086d01, bytes(8))", "fcntl.ioctl(a, 0x80306d02, bytes(48))"),
                         ["ENOTTY", "ENOTTY"])

    def test_reports_between_captures_do_not_wait(self):
        self.open_two("os.O_RDWR")
        self.once("r, w = os.pipe()")
        self.once("[(os.fstat(a).st_size, os.write(w, b'%d' % n)) for n in range(200)]", "os.read(r, 999)")
        self.assertLess(waits_of(self.away, call="write"), 50)

    def test_files_that_are_offered_to_epoll_are_refused_here(self):
        self.same("stat('d/f')", "import select; poller = select.epoll(); r, w = os.pipe()")
        offers = [f"poller.register(os.open({path!r}, os.O_RDONLY))" for path in ("d/f", "d", "/proc/self/mounts")]
        self.same(*offers, "poller.unregister(os.open('d/f', os.O_RDONLY))", "poller.register(r)",
                  "select.epoll.fromfd(999).register(os.open('d/f', os.O_RDONLY))")
        before = waits_of(self.away, call="epoll_ctl")
        self.once(*offers[:2] * 10)
        self.assertEqual(waits_of(self.away, call="epoll_ctl"), before)

    def test_one_open_at_home_does_not_send_those_of_other_threads_there(self):
        subprocess.run(["gcc", "-shared", "-fPIC", "-pthread", "-x", "c", "-", "-o", "openers.so"], input=OPENERS,
                       text=True, check=True)
        self.same("stat('d/f')", "open('d/f').read()", "openers = ctypes.CDLL('./openers.so')")
        self.once("openers.run()")
        self.assertLess(waits_of(self.away, call="openat"), 1000)  # Of 32000.

    def test_the_new_files_of_a_known_directory_come_together(self):
        for turn in range(3):
            for number in range(40):
                os.mknod(f"d/{turn}-{number}")
            before = waits_of(self.away, reason="a name")
            self.once(f"[stat(f'd/{turn}-{{n}}') for n in range(40)]")
            self.assertLess(waits_of(self.away, reason="a name") - before, 10)

    def test_a_mapping_shows_at_once_that_its_file_was_emptied(self):
        self.away.move("home")
        self.open_two("os.O_RDWR")
        self.once("import mmap", "os.write(a, b'old bytes')", "mapped = mmap.mmap(a, 9)")
        self.away.move("node2")
        self.once(*["os.ftruncate(a, 0)", "os.pwrite(a, b'x', 0)", "mapped[:]", "os.pwrite(a, b'old bytes', 0)",
                    "mapped[:]"] * 5)

    def test_the_path_of_a_descriptor_follows_its_name(self):
        self.once("def link(fd): return os.readlink(f'/proc/self/fd/{fd}')")
        os.symlink("d", "alias")
        self.once("[link(os.open('alias/f', os.O_RDONLY)) for _ in range(40)]")
        self.assertLess(waits_of(self.away, call="readlink"), 5)
        for change in ("mv d/f d/g", "mv d e; mkdir d", "rm d/f", "ln d/f d/h; rm d/f; ln d/h d/f"):
            subprocess.run("echo new >d/f", shell=True, check=True)
            self.once("fd = os.open('d/f', os.O_RDONLY)", "link(fd)", "link(f'0{fd}')", "link(os.dup(fd))")
            subprocess.run(change, shell=True, check=True)
            self.once("link(fd)", "os.read(fd, 9)", "link(fd)", "os.close(fd)", "link(fd)")

    def test_a_database_is_scanned_ahead(self):
        self.open_two("os.O_RDWR")
        self.once("os.write(a, b''.join(b'%8d' % n for n in range(200_000)))",
                  "def scan(*pages): return [os.pread(a, 4096, 4096 * n)[:8] for n in range(*pages)]", "scan(400)")
        self.assertLess(waits_of(self.away, call="pread64"), 100)
        self.once("scan(10)", "os.pwrite(a, b'own', 40960)", "scan(10, 12)")
        for worker in (self.away, self.native):
            with open(f"{worker.pid}-a", "r+b") as file:
                os.pwrite(file.fileno(), b"another", 12 * 4096)
        self.once("scan(12, 14)")

    def test_a_thread_that_has_named_itself_knows_its_affinity(self):
        self.once("libc = ctypes.CDLL(None); mask = ctypes.create_string_buffer(32)",
                  "def name(): return libc.prctl(15, b'named')",
                  "def cpus(): return libc.sched_getaffinity(os.getpid(), 32, mask), mask.raw",
                  "[(name(), cpus()) for _ in range(40)]", "name()")
        self.assertLess(waits_of(self.away, call="sched_getaffinity"), 20)
        for worker in (self.away, self.native):
            os.sched_setaffinity(worker.pid, [min(os.sched_getaffinity(0))])
        self.once("cpus()", "open('/proc/self/comm').read()")

    def test_taking_its_own_ids_keeps_the_cache(self):
        self.once("stat('d/f')", "os.setuid(os.getuid())", "os.setegid(os.getgid())")
        self.assertLess(self.away.calls_home_for("[stat('d/f') for _ in range(50)]"), 10)

    def test_taking_its_own_ids_for_files_waits_for_nothing(self):
        """ncurses 6.5 does that around each file that it opens."""
        turn = "libc.setfsuid(os.getuid()), libc.setfsgid(os.getgid()), libc.setfsuid(-1), stat('d/f')"
        self.once("libc = ctypes.CDLL(None); stat('d/f')", turn)
        self.assertLess(self.away.calls_home_for(f"[({turn}) for _ in range(50)]"), 10)

    @unittest.skipUnless(os.getuid() == 0, "needs root")
    def test_another_id_for_files_loses_what_is_cached(self):
        Path("d/f").chmod(0o600)
        self.same("libc = ctypes.CDLL(None)", "cat('d/f')")
        self.assertEqual(self.once("libc.setfsuid(4702)", "cat('d/f')", "libc.setfsuid(0)"), ["0", "EACCES", "4702"])

    def test_installed_files_share_their_file_systems_status(self):
        self.once("def system(path): s = os.fstatvfs(os.open(path, os.O_RDONLY)); return s.f_blocks, s.f_fsid",
                  "[system(path) for path in ['/usr/share', '/usr/lib'] * 25]")
        self.assertLess(waits_of(self.away, call="fstatfs"), 25)
        self.once("[system(path) for path in ['/usr/share', '/dev/shm', 'd']]")
        self.open_two("os.O_WRONLY")
        self.assertEqual(waits_in(self.away, "for _ in range(9): os.write(a, b'x'), system('/usr/share')",
                                  call="fstatfs", reason="execution at home"), 9)

    def test_the_file_system_of_an_installed_path_is_asked_for_once(self):
        self.once("def system(path): s = os.statvfs(path); return s.f_blocks, s.f_fsid",
                  "[system(path) for path in ['/usr/share', '/usr/bin/env'] * 25]")
        self.assertLess(waits_of(self.away, call="statfs"), 25)
        self.same("[system(path) for path in ['/usr/share', '/usr/../dev/shm', 'd']]", "system('/usr/absent')")
        self.open_two("os.O_WRONLY")
        self.assertEqual(waits_in(self.away, "for _ in range(9): os.write(a, b'x'), system('/usr/share')",
                                  call="statfs", reason="execution at home"), 9)

    def test_the_link_to_its_executable_follows_a_rename(self):
        shutil.copy(sys.executable, "python")
        worker = self.worker(executable="./python")
        worker.move("node2")
        ask = "{os.readlink('/proc/self/exe') for _ in range(50)}"
        self.assertEqual(worker.run(ask), [repr({f"{self.root}/python"})])
        self.assertLess(waits_of(worker, call="readlink"), 25)
        self.assertEqual(worker.run(ask, "os.rename('python', 'other')", ask)[-1], repr({f"{self.root}/other"}))

    def test_an_attempt_to_get_huge_pages_fails_away(self):
        pools = [Path(f"/proc/sys/vm/nr_{kind}hugepages") for kind in ("", "overcommit_")]
        if not all(pool.exists() and pool.read_text() == "0\n" for pool in pools):
            self.skipTest("this machine has huge pages, or its kernel does not know them")
        self.once("import mmap; MAP_HUGETLB = 0x40000", "mmap.mmap(-1, 2 << 20, mmap.MAP_PRIVATE | MAP_HUGETLB)")

    def test_a_linker_reads_its_sections_back(self):
        seed = int(os.environ.get("OMIG_TEST_SEED", random.randrange(1 << 30)))
        print(f"OMIG_TEST_SEED={seed}")
        self.open_two("os.O_RDWR")
        self.once(f"import random, zlib; random.seed({seed})", "twin = os.open(f'{os.getpid()}-a', os.O_RDWR)",
                  "def place(): return random.randrange(6) * 98304 + random.randrange(30000, 35000)",
                  "def piece(): return random.randbytes(random.randrange(1, 900))",
                  "def patch():\n at = place(); os.lseek(a, at & ~4095, 0); old = os.read(a, 4096)\n"
                  " os.lseek(a, at, 0); os.write(a, piece()); return old",
                  "def link(count): return zlib.crc32(repr([patch() for _ in range(count)]).encode())", "link(600)")
        self.assertLess(waits_of(self.away, call="read"), 200)
        for change in ("os.pwrite(a, piece(), place())", "os.pwrite(twin, piece(), place())", "os.ftruncate(a, 0)",
                       "os.ftruncate(twin, place())"):
            self.once(*[change, "link(20)"] * 10)
        for worker in (self.away, self.native):
            with open(f"{worker.pid}-a", "r+b") as file:
                file.write(b"another" * 90000)
        self.once("link(50)", "fcntl.fcntl(a, fcntl.F_SETFL, os.O_APPEND)", "link(50)", "cat(f'{os.getpid()}-a')")

    def test_a_memory_policy_is_kept_for_home(self):
        self.once("libc = ctypes.CDLL(None); mode, nodes = ctypes.c_int(), (ctypes.c_long * 16)(1)",
                  "def policy(): return libc.syscall(239, ctypes.byref(mode), nodes, 1025, 0, 0), mode, nodes[0]",
                  "libc.syscall(238, 0, None, 0)", "libc.syscall(238, 3, 8, 1025)", "libc.syscall(238, 3, nodes, 1025)",
                  "policy()")
        self.away.move("home")
        self.once("policy()")

    def test_a_seal_holds_at_once(self):
        self.once("fd = os.memfd_create('m', os.MFD_ALLOW_SEALING)", "os.fstat(fd).st_size",
                  *["os.ftruncate(fd, 0)", "os.write(fd, b'abc')"] * 3)
        results = self.once("fcntl.fcntl(fd, fcntl.F_ADD_SEALS, fcntl.F_SEAL_SHRINK | fcntl.F_SEAL_WRITE)",
                            "os.write(fd, b'abc')", "os.ftruncate(fd, 0)")
        self.assertEqual(results[1:], ["EPERM", "EPERM"])

    def test_offsets_from_before_a_move_are_told_here(self):
        step = "[(os.write(fd, b'abc'), os.lseek(fd, 0, os.SEEK_CUR)) for fd in [a, b] * 100]"
        for flags in ("os.O_RDWR", "os.O_WRONLY"):
            self.away.move("home")
            self.open_two(flags)
            self.away.move("node2")
            self.same(step)
            self.assertLess(self.away.calls_home_for(step), 30, flags)

    def test_an_output_that_its_parent_shares_has_one_offset(self):
        with open("shared", "wb", buffering=0) as file:
            worker = self.worker(pass_fds=[file.fileno()])
            worker.move("node2")
            for turn in range(1, 20):
                file.write(b"ab")
                told = worker.run(f"os.write({file.fileno()}, b'c')", f"os.lseek({file.fileno()}, 0, os.SEEK_CUR)")
                self.assertEqual((told[1], file.tell()), (str(3 * turn), 3 * turn))


class LearnedNames(Case):
    def waits_of_import(self, node):
        worker = self.worker()
        worker.move(node)
        worker.run("import asyncio, email.mime.text, http.client, logging.handlers, unittest, xml.dom.minidom")
        return waits_of(worker, reason="a name")

    def test_a_node_gets_what_the_program_has_since_used_on_another(self):
        self.same("stat('d/f')")
        first = self.waits_of_import("node3")
        self.assertGreater(first, 15)
        self.assertLess(self.waits_of_import("node2"), first / 2)


class RepeatedMoves(Case):
    def move_on(self, node):
        answer = homed({"op": "migrate", "pid": self.away.pid, "to": node})
        self.away.place = answer["node"]
        return answer["bytes"]

    def test_a_library_that_was_loaded_away_does_not_travel_on(self):
        library = f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/libstdc++.so.6"
        before = self.move_on("node3")
        self.once(f"demangle = ctypes.CDLL('{library}')['__cxa_demangle']; demangle.restype = ctypes.c_char_p")
        self.assertLess(self.move_on("node2") - before, os.path.getsize(library) / 2)
        for node in ("node3", "home"):
            self.away.move(node)
            self.assertEqual(self.once("demangle(b'_Z1fv', None, None, None)"), ["b'f()'"])

    def test_an_installed_file_is_mapped_without_a_copy(self):
        library = os.path.realpath(f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/libstdc++.so.6")
        if os.path.getsize(library) <= 2 << 20:
            self.skipTest("this libstdc++ is small enough to be copied")
        # The worker arrives with a mapping of the file, which the new ones then share.
        self.away.move("home")
        self.once(f"import zlib; library = ctypes.CDLL('{library}')")
        self.away.move("node2")
        self.once(f"fd = os.open('{library}', os.O_RDONLY)",
                  "views = [mmap.mmap(fd, 0, kind, mmap.PROT_READ) for kind in (mmap.MAP_PRIVATE, mmap.MAP_SHARED)]",
                  "edited = mmap.mmap(fd, 8192, mmap.MAP_PRIVATE, offset=4096); edited[:3] = b'new'; os.close(fd)")
        stored = Path(os.environ["OMIG_DIR"]).parent.glob("node2/stores/*/contents/*")
        (reference,) = (path for path in stored if f"-{os.stat(library).st_ino}-" in path.name)
        self.assertLess(reference.stat().st_size, os.path.getsize(library))
        for node in ("node2", "node3", "home"):
            self.away.move(node)
            self.once("[zlib.crc32(view) for view in (*views, edited)]",
                      f"ranges = [m.split()[0].split('-') for m in open('/proc/self/maps') if '{library}' in m]",
                      "sum(int(end, 16) - int(start, 16) for start, end in ranges)")

    def test_a_small_library_that_is_mapped_again_away_keeps_its_name(self):
        library = os.path.realpath(f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/libz.so.1")
        self.away.move("home")
        self.once(f"library = ctypes.CDLL('{library}')")
        self.away.move("node2")
        self.once(f"view = mmap.mmap(os.open('{library}', os.O_RDONLY), 0, mmap.MAP_PRIVATE, mmap.PROT_READ)")
        for node in ("node3", "home"):
            self.away.move(node)
            self.once(f"ranges = [m.split()[0].split('-') for m in open('/proc/self/maps') if '{library}' in m]",
                      "sum(int(end, 16) - int(start, 16) for start, end in ranges)")

    def test_a_new_file_that_is_mapped_for_reading_takes_one_attempt(self):
        self.away.move("home")
        self.once("mapped = mmap.mmap(os.open('d/f', os.O_RDONLY), 0, prot=mmap.PROT_READ)")
        self.away.move("node3")
        with open(os.environ["OMIG_DIR"] + "/host.log") as log:
            self.assertNotIn(f"{self.away.pid} to node3 begins anew", log.read())
        self.once("mapped[:]")

    def test_a_program_that_leaves_before_the_library_starts_stays_away(self):
        # This constructor runs first. It answers the worker's empty steps, and waits for one more byte.
        early = """#include <unistd.h>
            __attribute__((constructor)) void wait_early() { char c[3]; write(1, c, read(0, c, 3)); read(0, c, 1); }"""
        subprocess.run("cc -shared -fPIC -xc - -o early.so".split(), input=early, text=True, check=True)
        worker = self.worker(env=os.environ | {"LD_PRELOAD": f"{os.environ['LD_PRELOAD']} {self.root}/early.so"})
        worker.move("node2")
        print(file=worker.process.stdin, flush=True)
        self.assertEqual(worker.run("1 + 1"), ["2"])

    def test_a_mapping_that_was_partly_protected_can_grow(self):
        self.away.move("home")
        for size, protection, node in itertools.product((1 << 17, 8 << 20, 32 << 20), (0, 1),
                                                        ("node2", "node3", "home")):
            self.once(f"libc = ctypes.CDLL(None); n = {size}; area = mmap.mmap(-1, n, mmap.MAP_PRIVATE)",
                      "area[:] = b'x' * n",
                      "part = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(area)) + n // 4)",
                      f"libc.mprotect(part, n // 4, {protection})")
            self.away.move(node)
            # This is getrandom. Since glibc 2.41 that function stores from the vdso, and so would fault.
            self.once("libc.syscall(318, part, ctypes.c_size_t(1), 0)", "libc.mprotect(part, n // 4, 3)",
                      "area.resize(2 * n)", "area[:].count(b'x')")

    def test_later_children_share_a_heap_that_has_grown(self):
        parent = self.worker()
        parent.run("import zlib; heap = [os.urandom(4000) for _ in range(3000)]", "gate, opener = os.pipe()",
                   "def digest(): return zlib.crc32(b''.join(heap))",
                   "def fork(was): return os.fork() or os._exit(os.read(gate, 1) and digest() != was)")
        sent = []
        for _ in range(3):
            child = parent.run("heap[:1] = [os.urandom(4000) for _ in range(100)]", "fork(digest())")[-1]
            sent.append(homed({"op": "migrate", "pid": int(child), "to": "node2"})["bytes"])
            self.assertEqual(parent.run("os.write(opener, b'x')", "os.wait()[1]")[-1], "0")
        self.assertLess(max(sent[1:]), sent[0] - 10_000_000)

    def test_the_signal_that_ends_injected_calls_never_shows(self):
        self.once("got = []; note = lambda number, frame: got.append(number)")
        for step in ("signal.signal(signal.SIGURG, note)",
                     "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGWINCH])",
                     "signal.raise_signal(signal.SIGWINCH)"):
            self.away.move("home")
            self.once(step)
            self.away.move("node2")
            self.once("got, signal.sigpending(), signal.pthread_sigmask(signal.SIG_BLOCK, [])")


class CrowdedHome(Case):
    def test_threads_that_wait_long_for_a_cpu_can_leave(self):
        cpu = {min(os.sched_getaffinity(0))}
        self.away.move("home")
        self.away.run("import hashlib, threading", f"os.sched_setaffinity(0, {cpu})",
                      "def work(): hashlib.pbkdf2_hmac('sha256', b'', b'', 10**9)",
                      "for _ in range(8): threading.Thread(target=work).start()")
        gate, opener = os.pipe()
        loops = [subprocess.Popen(["sh", "-c", "read x; while :; do :; done"], stdin=gate) for _ in range(160)]
        for loop in loops:
            self.addCleanup(loop.wait)
            os.sched_setaffinity(loop.pid, cpu)
        self.addCleanup(lambda: [loop.kill() for loop in loops])
        os.close(gate)
        os.close(opener)
        self.away.move("node2")


if __name__ == "__main__":
    unittest.main()
