# SPDX-License-Identifier: Apache-2.0
"""Files that are mapped away from home are paged or copied, and nobody can tell."""
import os
import random
import signal
import unittest
from pathlib import Path

from workers import SETTLED, Case, Worker, homed, until, waits_of

MIB = 1 << 20
MAP = "f = open('big', 'rb'); m = mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, 3); f.close()"


@unittest.skipUnless(os.access("/dev/fuse", os.R_OK | os.W_OK), "this machine has no FUSE")
class Paging(Case):
    def setUp(self):
        super().setUp()
        Path("big").write_bytes(random.Random(1).randbytes(6 * MIB + 100))

    def test_only_what_is_touched_travels(self):
        with open("big", "r+b") as f:
            f.seek(4 << 30)
            f.write(b"the end")
        self.once(MAP)
        before = self.away.counts()["calls"]
        self.once("m[5], m[3 << 20], m[2 << 30], m[-7:]")
        self.assertIn(self.away.counts()["calls"] - before, range(4, 20))

    def test_an_encoder_maps_frame_after_frame(self):
        self.once("f = open('big', 'rb')",
                  "def frame(n): return mmap.mmap(f.fileno(), 1 << 16, mmap.MAP_PRIVATE, offset=n << 17)",
                  "[frame(n)[-9:] for n in range(30)]")
        self.assertLess(waits_of(self.away, call="mmap"), 10)
        self.once("m = frame(45)")
        os.unlink("big")
        self.once("m[-9:]")

    def test_system_calls_touch_it_first(self):
        self.once(MAP, "v = memoryview(m); r, w = os.pipe(); os.write(w, v[1 << 20:][:9000]); os.read(r, 9000)",
                  "os.write(w, b'x' * 10); os.readv(r, [v[2 << 20:][:10]])", "m[(2 << 20) - 5:(2 << 20) + 15]",
                  "ctypes.CDLL(None).getrandom(ctypes.byref(ctypes.c_char.from_buffer(m, 4 << 20)), 8, 0)")

    def test_two_mappings_of_the_same_bytes_are_the_files_at_home_too(self):
        self.once("f = open('big', 'rb')", "m = [mmap.mmap(f.fileno(), n << 20, mmap.MAP_PRIVATE) for n in (6, 4)]")
        self.away.move("home")
        self.once("open('/proc/self/maps').read().count('/big')")

    def test_one_that_is_replaced_just_behind_its_open_keeps_its_bytes(self):
        self.away.run("def ends():\n with open('big', 'rb', 0) as f:\n  first = f.read(1)[0]\n"
                      "  return first, mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE)[-1]")
        Path("big").write_bytes(bytes(MIB))
        for old in range(20):
            Path("new").write_bytes(bytes([old + 1]) * MIB)
            self.away.send("cat('big')", "os.write(1, b'[]\\n')",
                           f"next(got for got in iter(ends, 0) if got != {old, old})")
            self.away.receive()
            os.rename("new", "big")
            self.assertEqual(self.away.receive()[-1], str((old + 1, old + 1)))

    def test_it_outlives_its_name_and_moves(self):
        self.once(MAP, "import hashlib; m[100:104] = b'mine'")
        os.unlink("big")
        self.once("m[3 << 20]")
        for node in ("node3", "home"):
            self.away.move(node)
            self.once("hashlib.sha256(m).hexdigest()")

    def test_untouched_pages_are_the_files_after_the_return(self):
        self.once(MAP, "m[0] = 1")
        self.away.move("home")
        with open("big", "r+b") as f:
            f.seek(5 * MIB)
            f.write(b"later")
        self.assertEqual(self.once("m[0], m[5 << 20:][:5]"), ["(1, b'later')"])

    def test_home_lets_go_of_unmapped_files_whatever_their_protection(self):
        def is_held(name):
            return f"/{name}\n" in Path(f"/proc/{self.away.pid}/maps").read_text()

        protections = {"first": 1, "writable": 3, "last": 1}
        for name, protection in protections.items():
            Path(name).write_bytes(name.encode() * 2000)
            self.once(f"with open('{name}') as f: {name} = mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, {protection})")
        for name in protections:
            self.assertTrue(is_held(name))
            self.once(f"{name}.close()")
            until(lambda name=name: not is_held(name))

    def test_a_child_reads_what_its_parent_has_unmapped(self):
        self.once(MAP, "r, w = os.pipe(); child = os.fork()\nif not child: os.read(r, 1); os._exit(m[5 << 20])",
                  "m.close(); os.system('true'); os.write(w, b'x')", "os.waitpid(child, 0)[1]")

    def test_a_new_mapping_shows_what_was_written(self):
        self.once(MAP, "m[4 << 20:][:3]")
        with open("big", "r+b") as f:
            f.seek(4 * MIB)
            f.write(b"new")
            f.seek(8 * MIB)
            f.write(b"longer")
        self.assertEqual(self.once(MAP, "m[4 << 20:][:3], m[-6:]")[1], "(b'new', b'longer')")

    def test_a_truncated_file_raises_sigbus(self):
        """The guest goes home for that, where the file might be longer."""
        self.away = Worker(self.root)
        self.addCleanup(self.away.close)
        self.away.move("node2")
        self.once(MAP)
        os.truncate("big", 3 * MIB)
        self.once("m[(3 << 20) - 1]")
        for worker in (self.native, self.away):
            worker.send("resource.setrlimit(resource.RLIMIT_CORE, (0, 0))", "m[3 << 20]")
            self.assertEqual(worker.process.wait(), -signal.SIGBUS)


class OnwardMoves(Case):
    """An image names mapped files by number, and the host names its copies by inode. Both are used again."""

    MAPS = """
def mapped(name):
    with open(name, 'rb') as file: return mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ)
def is_right(view, name):
    with open(name, 'rb') as file, open('/proc/self/maps') as maps:
        return view[:] == file.read() and name in maps.read()
"""

    def setUp(self):
        super().setUp()
        installed = sorted(Path(SETTLED).parent.glob("*.py"), key=os.path.getsize, reverse=True)
        self.away.run(self.MAPS, f"names = {[str(path.resolve()) for path in installed[:100]]}")

    def test_files_that_are_mapped_meanwhile_keep_their_bytes_and_names(self):
        self.away.run("ballast = os.urandom(40 << 20)", "done, views = [], {}",
                      "signal.signal(signal.SIGUSR1, lambda *_: done.append(1))",
                      "fcntl.flock(open('d/f'), fcntl.LOCK_SH)",  # Home now hears of each unmapping at once.
                      "[mapped(name) for name in names[:30]]", "del names[:30]")
        self.away.send("while names and not done: views[name] = mapped(name := names.pop(0)); sum(range(500_000))")
        self.away.move("node3")
        os.kill(self.away.pid, signal.SIGUSR1)
        self.away.receive()
        for node in ("node3", "home"):
            self.away.move(node)
            self.assertEqual(self.away.run("[name for name in views if not is_right(views[name], name)]"), ["[]"])

    def test_one_order_is_enough_if_the_way_leads_through_home(self):
        worker = Worker(self.root)
        self.addCleanup(worker.close)
        worker.move("node2")
        Path("new").write_text("recent")
        worker.run("view = mmap.mmap(os.open('new', os.O_RDONLY), 0, mmap.MAP_SHARED, mmap.PROT_READ)")
        self.assertEqual(homed({"op": "migrate", "pid": worker.pid, "to": "node3"}).get("node"), "node3")
        self.assertEqual(worker.run("view[:]"), ["b'recent'"])

    def test_odd_names_are_listed_as_at_home(self):
        for name in b"caf\xe9", b"a\nb":
            Path(os.fsdecode(name)).write_bytes(name)
        names = f"sorted(line.split(b'/')[-1] for line in open('/proc/self/maps', 'rb') if {bytes(self.root)} in line)"
        self.once(r"kept = [mmap.mmap(os.open(name, 0), 0, mmap.MAP_PRIVATE) for name in (b'caf\xe9', b'a\nb')]", names)
        self.away.move("node3")
        self.once(names)

    def test_a_copy_is_not_taken_for_a_removed_one(self):
        self.away.run("[mapped(name) for name in names[:30]]", "mapped('d/f')")
        copies = list(Path(os.environ["OMIG_DIR"]).parent.glob("node2/**/contents/*"))
        if not copies:
            self.skipTest("installed files are not stored here")
        for copy in copies:
            copy.unlink()
        self.away.run("views = {name: mapped(name) for name in names[30:]}")
        self.away.move("node3")
        self.assertEqual(self.away.run("[name for name in views if not is_right(views[name], name)]"), ["[]"])


class DiscardedPages(Case):
    """A pool of WebAssembly instances resets their memory in this way."""

    def writer_of_image(self, *nodes):
        worker = Worker(self.root)
        self.addCleanup(worker.close)
        worker.run("fd = os.memfd_create('image')", "os.write(fd, b'file' * 4096)",
                   "m = mmap.mmap(fd, 0, mmap.MAP_PRIVATE)", "m[4096:4100] = b'mine'")
        for node in nodes:
            worker.move(node)
        return worker

    def test_the_files_bytes_come_back(self):
        for nodes in (["node2"], ["node2", "node3"]):
            steps = ("m[4096:4100]", "m.madvise(mmap.MADV_DONTNEED)", "m[4096:4100]")
            self.assertEqual(self.writer_of_image(*nodes).run(*steps), ["b'mine'", "None", "b'file'"])

    def test_so_they_do_in_a_child(self):
        step = "os.waitpid(os.fork() or os._exit(m.madvise(mmap.MADV_DONTNEED) or m[4096]), 0)[1] >> 8"
        self.assertEqual(self.writer_of_image("node2").run(step), [str(ord("f"))])

    def test_no_signal_interrupts_that(self):
        worker = self.writer_of_image("node2")
        worker.run("signal.signal(signal.SIGALRM, lambda *_: None)", "signal.setitimer(0, 0.002, 0.002)")
        self.assertEqual(worker.run("{m.madvise(mmap.MADV_DONTNEED, 0, 4096) for _ in range(20_000)}"), ["{None}"])
        worker.run("start = ctypes.byref(ctypes.c_char.from_buffer(m)); remap = ctypes.CDLL(None).mremap")
        self.assertEqual(worker.run("{remap(start, 4096, 4096, 0) == -1 for _ in range(20_000)}"), ["{False}"])
        worker.check_place()

    def test_pages_that_were_written_away_are_discarded_there(self):
        worker = self.writer_of_image("node2")
        self.assertEqual(worker.run("m[:4] = b'mine'", "m.madvise(mmap.MADV_DONTNEED, 0, 4096)", "m[:4]")[-1],
                         "b'file'")
        worker.check_place()


class GrownMappings(Case):
    def grower(self, *first_moves, deletes=False):
        """It may have to go home."""
        Path("big").write_bytes(b"x" * 8 * MIB)
        worker = Worker(self.root)
        self.addCleanup(worker.close)
        worker.run("libc = ctypes.CDLL(None); libc.mmap.restype = libc.mremap.restype = long = ctypes.c_long")
        for node in first_moves:
            worker.move(node)
        worker.run("f = open('big', 'rb')", "at = libc.mmap(None, 65536, 1, mmap.MAP_PRIVATE, f.fileno(), long(0))",
                   "def grow(size): return libc.mremap(long(at), 65536, size, 1)")
        if deletes:
            os.unlink("big")
        return worker

    def test_one_that_was_extended_away_has_the_files_bytes_at_home(self):
        for first_moves in [], ["node2"]:
            worker = self.grower(*first_moves)
            if not first_moves:
                worker.move("node2")
            worker.run(f"at = grow({4 * MIB})")
            worker.move("home")
            self.assertEqual(worker.run(f"ctypes.string_at(at + {3 * MIB}, 2)"), ["b'xx'"])

    def test_so_it_has_behind_the_nodes_copy(self):
        for first_moves in [], ["node2"]:
            worker = self.grower(*first_moves, deletes=True)
            worker.move("node3")
            self.assertEqual(worker.run(f"ctypes.string_at(grow({4 * MIB}) + {3 * MIB}, 2)"), ["b'xx'"])

    def test_so_it_has_after_its_beginning_is_unmapped(self):
        worker = self.grower("node2")
        worker.run(f"at = grow({4 * MIB}); libc.munmap(long(at), {2 * MIB})",
                   f"libc.mprotect(long(at + {3 * MIB}), 4096, 3)")
        worker.move("home")
        self.assertEqual(worker.run(f"set(ctypes.string_at(at + {2 * MIB}, {2 * MIB}))"), ["{120}"])

    def test_so_it_has_after_an_attempt_to_move_on(self):
        worker = self.grower("node2")
        worker.run(f"at = grow({4 * MIB})")
        homed({"op": "migrate", "pid": worker.pid, "to": "node3"})
        self.assertEqual(worker.run(f"set(ctypes.string_at(at, {4 * MIB}))"), ["{120}"])

    def test_so_it_has_for_a_system_call(self):
        worker = self.grower("node2")
        worker.run(f"at = grow({4 * MIB})", "out = os.open('out', os.O_WRONLY | os.O_CREAT)",
                   f"libc.write(out, long(at + {3 * MIB}), 2)", "os.close(out)")
        self.assertEqual(Path("out").read_bytes(), b"xx")

    def test_a_failed_return_loses_no_page(self):
        """Home cannot take the page of the file that has been truncated."""
        worker = self.grower("node2")
        worker.run(MAP, "m[7 << 20] = 1", "f = open('d/f', 'rb')",
                   "small = mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, 3); small[0] = 1")
        os.truncate("d/f", 0)
        until(lambda: homed({"op": "migrate", "pid": worker.pid, "to": "home"})["ok"])
        self.assertEqual(worker.run("m[:].count(b'x'), m[7 << 20]"), [str((8 * MIB - 1, 1))])

    def test_nor_of_the_truncated_file_itself(self):
        worker = self.grower("node2")
        worker.run(MAP, "m[1 << 20] = m[7 << 20] = 1")
        os.truncate("big", 6 * MIB)
        until(lambda: homed({"op": "migrate", "pid": worker.pid, "to": "home"})["ok"])
        self.assertEqual(worker.run("m[:6 << 20].count(b'x'), m[1 << 20]"), [str((6 * MIB - 1, 1))])

    def test_a_file_may_grow_under_its_mapping(self):
        worker = self.grower("node2")
        steps = ("fd = os.open('d/f', os.O_RDWR)", f"at = libc.mmap(None, {MIB}, 1, mmap.MAP_PRIVATE, fd, long(0))",
                 "os.pwrite(fd, b'far', 800_000)", "ctypes.string_at(at + 800_000, 3)")
        self.assertEqual(worker.run(*steps)[-1], "b'far'")


class Refusals(Case):
    def test_what_cannot_be_mapped_is_refused(self):
        """Programs then read the file."""
        Path("empty").touch()
        self.once("libc = ctypes.CDLL(None, use_errno=True)",
                  "def error(*words):\n fd = os.open(*words)\n"
                  " return libc.mmap(None, 4096, 1, mmap.MAP_PRIVATE, fd, None) == -1 and ctypes.get_errno()",
                  "error('/sys/devices/system/cpu/online', 0)", "error('/proc/version', 0)",
                  "error('empty', os.O_WRONLY)", "error('d/f', os.O_WRONLY)", "error('d/f', os.O_PATH)")

    def test_locked_memory_is_locked_at_home(self):
        worker = Worker(self.root)
        self.addCleanup(worker.close)
        worker.move("node2")
        worker.run("m = mmap.mmap(-1, 8192, mmap.MAP_PRIVATE | 0x2000)")
        self.assertRegex(Path(f"/proc/{worker.pid}/status").read_text(), r"VmLck:\s+8 kB")


class Segments(Case):
    """Shared memory of one process may travel with it, but nobody may find the bytes that stay at home."""

    def guest(self, *steps):
        worker = Worker(self.root)
        self.addCleanup(worker.close)
        worker.run("libc = ctypes.CDLL(None); libc.mmap.restype = libc.mremap.restype = long = ctypes.c_long", *steps)
        worker.move("node2")
        return worker

    def test_a_private_one_of_system_v_keeps_what_a_dead_user_has_stored(self):
        self.native.run("libc = ctypes.CDLL(None); libc.shmat.restype = ctypes.c_long")
        number = self.native.run("libc.shmget(0, 4096, 0o600)")[0]
        self.addCleanup(self.native.run, f"libc.shmctl({number}, 0, None)")
        worker = self.guest("libc.shmat.restype = long", f"at = libc.shmat({number}, None, 0)")
        worker.run("ctypes.c_int.from_address(at).value = 42")
        worker.close()
        self.assertEqual(self.native.run(f"ctypes.c_int.from_address(libc.shmat({number}, None, 0)).value"), ["42"])

    def test_a_file_gets_its_name_with_its_bytes(self):
        worker = self.guest("fd = os.open('.', os.O_TMPFILE | os.O_RDWR); os.write(fd, b'old')", "m = mmap.mmap(fd, 0)")
        worker.run("m[:] = b'new'", "libc.linkat(-100, b'/proc/self/fd/%d' % fd, -100, b'published', 0x400)")
        self.assertEqual(Path("published").read_text(), "new")

    def test_a_descriptor_is_known_whatever_its_name(self):
        deep = "[(os.mkdir('d' * 200), os.chdir('d' * 200)) for _ in range(21)]; fd = os.open('.', os.O_TMPFILE | 2)"
        for make in "fd = os.memfd_create('a\\nb')", deep:
            worker = self.guest(make, "os.write(fd, b'old'); m = mmap.mmap(fd, 0)")
            self.assertEqual(worker.run("m[:] = b'new'", "os.pread(fd, 9, 0)")[1], "b'new'")

    def test_a_new_program_inherits_its_bytes(self):
        worker = self.guest("fd = os.memfd_create('passed', 0); os.write(fd, b'[1]')", "m = mmap.mmap(fd, 0)")
        self.assertEqual(worker.run("m[1:2] = b'2'", "os.execvp('cat', ['cat', f'/dev/fd/{fd}'])"), [2])

    def test_an_extended_view_shows_the_rest(self):
        worker = self.guest("fd = os.memfd_create('arena'); os.pwrite(fd, b'rest', 8192)",
                            "at = libc.mmap(None, 4096, 3, mmap.MAP_SHARED, fd, None)")
        self.assertEqual(worker.run("at = libc.mremap(long(at), 4096, 12288, 1)", "ctypes.memset(at + 4096, 65, 1) > 0",
                                    "ctypes.string_at(at + 8192, 4), os.pread(fd, 1, 4096)")[-1], "(b'rest', b'A')")


class Stacks(Case):
    def setUp(self):
        super().setUp()
        self.once("import json, sys; sys.setrecursionlimit(10**5); libc = ctypes.CDLL(None)",
                  "def descend(depth): return len(json.loads('[' * depth + ']' * depth))",
                  "def lowest(): return next(int(line.split('-')[0], 16) for line in open('/proc/self/maps')"
                  " if '[stack]' in line)")

    def test_one_that_has_grown_away_is_one_mapping_at_home(self):
        """Runtimes find its bounds in that way."""
        self.once("before = lowest()", "descend(9000)", "grown = lowest()", "grown < before")
        self.away.move("home")
        self.once("lowest() == grown")

    def test_so_is_one_that_has_had_a_protected_page(self):
        self.once("descend(9000)", "grown = lowest()", "page = ctypes.c_long(grown + 4096)",
                  "libc.mprotect(page, 4096, mmap.PROT_READ)")
        self.away.move("home")
        self.once("libc.mprotect(page, 4096, mmap.PROT_READ | mmap.PROT_WRITE)", "lowest() == grown")

    def test_one_that_was_split_away_goes_on_growing(self):
        self.once("libc.madvise(ctypes.c_long(lowest()), 4096, mmap.MADV_SEQUENTIAL)")
        self.away.move("node3")
        self.once("descend(9000)")


if __name__ == "__main__":
    unittest.main()
