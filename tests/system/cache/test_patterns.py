# SPDX-License-Identifier: Apache-2.0
"""Ways to go through inputs, none of which may wait for home once for each file, block or call."""
import os
import random
import unittest
from pathlib import Path

from test_local import sent_bytes
from test_prefetch import misses_in
from workers import Case, until, waits_in


def make_files(names, size=100):
    for name in names:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(name.encode().ljust(size))
    return names


class PatternCase(Case):
    def setUp(self):
        super().setUp()
        self.once("cat('d/f')")
        if self.away.calls_home_for("[cat('d/f') for _ in range(50)]") > 50:
            self.skipTest("new files of this file system are not cached")

    def assert_few(self, count, step, most):
        self.assertLess(count(self.away, f"got = {step}"), most, step[:200])
        self.assertEqual(self.away.run("got"), self.native.run(step))


class ManyFiles(PatternCase):
    def test_those_in_the_arguments(self):
        names = make_files([f"tree/{number}/file" for number in range(600)])
        self.native, self.away = self.worker(arguments=names), self.worker(arguments=names)
        self.away.move("node2")
        self.once("import sys")
        self.assert_few(misses_in, "[cat(name) for name in sys.argv[1:]]", 100)

    def test_outputs_that_are_looked_for_before_they_are_made(self):
        self.once("def make(name): return os.path.exists(name), os.close(os.open(name, os.O_WRONLY | os.O_CREAT))")
        self.assert_few(misses_in, "[make(f'd/{os.getpid()}-{n}') for n in range(300)]", 50)

    def test_a_large_directory_in_any_order(self):
        for order, most in (("sorted", 200), ("list", 200), ("set", 500)):
            make_files([f"{order}/{number:060}" for number in range(1500)])
            self.assert_few(misses_in, f"sorted(cat('{order}/' + name) for name in {order}(os.listdir('{order}')))",
                            most)

    def test_a_tree_whose_names_come_from_a_list(self):
        names = make_files([f"tree/{number // 5:03}/{number}" for number in range(1000)])
        self.assert_few(misses_in, f"[cat(name) for name in {names}]", 200)

    def test_those_of_several_requests_each(self):
        for order in ("sorted", "list"):
            make_files([f"{order}/{number:03}" for number in range(100)], 300_000)
            self.assert_few(waits_in, f"sorted(cat('{order}/' + name) for name in {order}(os.listdir('{order}')))", 100)

    def test_a_directory_whose_listing_has_megabytes(self):
        make_files([f"wide/{number:0240}" for number in range(6000)])
        self.assert_few(misses_in, "[cat('wide/' + name) for name in sorted(os.listdir('wide'))[:1500]]", 400)


class LargeFiles(PatternCase):
    def test_parts_of_one_in_a_regular_order(self):
        for name, offsets in (("back", "range(12_000_000, 0, -8192)"), ("skip", "range(0, 12_000_000, 100_000)"),
                              ("turns", "[n + part for n in range(0, 6_000_000, 9000) for part in (0, 6_000_000)]")):
            Path(name).write_bytes(random.Random(name).randbytes(12_000_000))
            self.once(f"fd = os.open('{name}', os.O_RDONLY)")
            self.assert_few(misses_in, f"[os.pread(fd, 4, at) for at in {offsets}]", 80)

    def test_runs_in_a_temporary_file_are_merged(self):
        """SQLite sorts in this way."""
        self.once("import random, tempfile; scratch = tempfile.TemporaryFile(); fd = scratch.fileno()",
                  "[os.pwrite(fd, random.Random(n).randbytes(4096), n * 4096) for n in range(800)]",
                  "def page(run, n): return os.pread(fd, 4096, (100 * run + n) * 4096)[:4]")
        self.assert_few(waits_in, "[page(run, n) for n in range(100) for run in range(8)]", 400)
        self.once("twin = os.open(f'/proc/self/fd/{fd}', os.O_WRONLY)",
                  "[(page(0, n), os.pwrite((fd, twin)[n % 2], b'new', 4096 * (n + 1))) for n in range(20)]")


def megabytes_in(worker, step):
    before = sent_bytes()
    worker.run(step)
    return (sent_bytes() - before) / 1e6


@unittest.skipUnless("eth0:" in Path("/proc/net/dev").read_text(), "the lab has no links of its own")
class SentBytes(PatternCase):
    """The files are larger than what a host keeps of streams."""

    def open_large(self):
        Path("large").write_bytes(random.Random(1).randbytes(50_000_000))
        self.once("import random, zlib; chance = random.Random(2); fd = os.open('large', os.O_RDONLY)")

    def test_a_worker_is_not_sent_the_files_of_all_others(self):
        names = make_files([f"images/{number:03}" for number in range(400)], 250_000)
        self.assert_few(megabytes_in, f"[cat(name) for name in {names[::10]}]", 40)

    def test_many_files_are_read_by_turns(self):
        names = make_files([f"runs/{number}" for number in range(24)], 3_000_000)
        self.once(f"fds = [os.open(name, os.O_RDONLY) for name in {names}]")
        self.assert_few(megabytes_in, "[os.read(fd, 50_000)[:9] for _ in range(60) for fd in fds]", 160)

    def test_a_file_is_read_again_and_again_until_it_changes(self):
        self.open_large()
        self.once("def whole(): return zlib.crc32(os.pread(fd, 50_000_000, 0))")
        self.assert_few(megabytes_in, "[whole() for _ in range(5)]", 125)
        with open("large", "r+b") as file:
            file.write(b"changed")
        self.once("whole()")

    def test_a_file_is_read_at_random(self):
        self.open_large()
        self.once("def sample(count): return [os.pread(fd, 4, chance.randrange(50_000_000)) for _ in range(count)]")
        self.assert_few(megabytes_in, "sample(20)", 10)
        self.assert_few(misses_in, "sample(3000)", 500)
        self.assert_few(megabytes_in, "sample(3000)", 5)

    def test_only_the_headers_of_new_files_are_read(self):
        make_files([f"photos/{number:02}" for number in range(40)], 2_000_000)
        before = sent_bytes()
        self.once("[os.read(os.open(f'photos/{n:02}', os.O_RDONLY), 9) for n in range(40)]")
        self.assertLess(sent_bytes() - before, 40_000_000)

    def test_a_few_members_of_an_archive_are_read(self):
        self.open_large()
        self.once("def member(at): return os.lseek(fd, at, 0), os.read(fd, 30), os.read(fd, 30_000)[:4]")
        self.assert_few(megabytes_in, "[member(at) for at in range(1_000_000, 50_000_000, 2_500_000)]", 15)


class RepeatedCalls(PatternCase):
    def setUp(self):
        super().setUp()
        Path("in").write_bytes(random.Random(1).randbytes(200_000))
        self.once("fd = os.open('in', os.O_RDONLY)", "parts = [bytearray(n) for n in (0, 3, 0, 997)]",
                  "name = f'out{os.getpid()}'; out = os.open(name, os.O_RDWR | os.O_CREAT)")

    def test_vectors_as_in_musls_stdio(self):
        for call in ("os.readv(fd, parts)", "os.preadv(fd, parts, n * 999)", "os.pwritev(out, parts, n * 500)"):
            self.assert_few(waits_in, f"[({call}, hash(tuple(b''.join(parts)))) for n in range(202)]", 40)
        self.once("cat(name)")

    def test_their_flags_and_errors_are_native(self):
        self.once("libc = ctypes.CDLL(None, use_errno=True); room = ctypes.create_string_buffer(9)",
                  "at = ctypes.addressof(room)", "os.write(out, b'first')", "os.pwritev(out, [b'x'], 0, os.RWF_APPEND)",
                  "os.pwritev(out, [b'y'], -1)", "os.pwritev(out, [b'z'], -2)", "os.pread(out, 99, 0)",
                  "os.preadv(fd, parts, 0, 1 << 30)", "os.preadv(fd, parts, -2)", "os.preadv(fd, parts, -1)")
        for vector in ("at, 4, 0, 4", "at, 4, at, -1", "at, 4, -4096, 4", "0, 0, at, 4"):
            self.once(f"libc.readv(fd, (ctypes.c_long * 4)({vector}), 2), ctypes.get_errno()", "os.read(fd, 9)")

    def test_a_recursive_glob_tries_to_list_each_file(self):
        make_files([f"tree/{n % 3}/{n}" for n in range(90)])
        os.symlink("d/f", "link")
        self.once("import glob")
        self.assert_few(waits_in, "sorted(glob.glob('tree/**', recursive=True))", 30)
        self.same("os.open('link', os.O_DIRECTORY)", "os.open('link', os.O_DIRECTORY | os.O_NOFOLLOW)")

    def test_descriptors_that_are_not_open_are_closed_and_marked(self):
        self.once("libc = ctypes.CDLL(None)", "os.dup2(os.open('d/f', 0), 50)")
        self.assert_few(waits_in, "[(libc.fcntl(fd, fcntl.F_SETFD, 1), libc.close(fd)) for fd in range(9, 99)]", 10)
        self.once("os.close(50)", "os.close(os.eventfd(0))")

    def test_zeros_and_random_bytes_are_read(self):
        self.once("zero, noise, sink = map(os.open, ['/dev/zero'] + ['/dev/urandom'] * 2, [0, 0, os.O_WRONLY])")
        self.assert_few(waits_in, "{os.read(zero, 99) for _ in range(200)}", 10)
        self.assert_few(waits_in, "len({os.read(noise, 16) for _ in range(200)})", 10)
        self.once("os.readv(zero, parts)", "parts", "[len(set(os.read(noise, n))) for n in (0, 100_000, 3_000_000)]",
                  "os.read(sink, 1)", "os.read(os.open('/dev/zero', os.O_PATH), 1)", "os.pread(zero, 2, -1)",
                  "ctypes.CDLL(None).read(zero, None, 9)", "os.close(noise)", "os.read(noise, 1)")

    def test_no_bytes_are_read(self):
        self.once("f = os.open('d/f', 0)", "os.read(os.open('d', 0), 0)", "os.read(os.open('out', os.O_CREAT | 1), 0)")
        self.assert_few(waits_in, "[os.read(f, 0) for _ in range(50)]", 10)
        self.once("ctypes.CDLL(None).read(f, ctypes.c_void_p(-4096), 0)")

    def test_a_large_input_is_opened_for_each_task(self):
        make_files(["large"], 3 << 20)
        self.once("cat('large')")
        self.assert_few(waits_in, "[open('large', 'rb').read(9) for _ in range(50)]", 10)

    def test_a_file_is_polled(self):
        self.once("import select", "def poll(events): p = select.poll(); p.register(fd, events); return p.poll(0)")
        self.assert_few(waits_in, "[poll(select.POLLIN) for _ in range(200)]", 40)
        self.once("poll(0x7fff)", "poll(select.POLLPRI)", "os.close(fd)", "poll(select.POLLIN)")

    def test_dev_null_is_watched_for_keys(self):
        """ffmpeg does that under xargs."""
        self.once("import select; null = os.open('/dev/null', os.O_RDONLY); libc = ctypes.CDLL(None)",
                  "def key(): words = (ctypes.c_long * 3)(1 << null, 0, 0); "
                  "return libc.select(null + 1, words, None, None, ctypes.byref(words, 8)), words[0], os.read(null, 1)",
                  "def ask(count, bits, time): words = (ctypes.c_long * 3)(bits, *time); "
                  "return libc.syscall(23, count, words, None, None, ctypes.byref(words, 8)), words[0]")
        self.assert_few(waits_in, "[key() for _ in range(200)]", 40)
        self.once("empty, _ = os.pipe()", "ask(63, 1 << null | 1 << fd, (0, 0))", "ask(63, 1 << null, (-1, 0))",
                  "ask(63, 1 << null | 1 << empty, (0, 0))", "ask(null + 1, 1 << null | 1 << 40, (0, 0))",
                  "ask(63, 1 << null | 1 << 40, (0, 0))", "ask(63, 0, (0, 0))", "libc.read(null, ctypes.c_long(-9), 1)",
                  "os.read(os.open('/dev/null', os.O_WRONLY), 1)", "os.close(null)", "ask(63, 1 << null, (0, 0))")

    def test_a_directory_is_made_sure_of(self):
        self.assert_few(waits_in, "[os.makedirs('d/e', exist_ok=True) for _ in range(200)]", 40)
        os.rmdir("d/e")
        self.assertEqual(self.away.run("os.mkdir('d/e')"), ["None"])

    def test_a_directory_is_made_sure_of_before_each_output(self):
        self.once("def put(n):\n os.makedirs('d/e', exist_ok=True)\n"
                  " with open(f'd/e/{name}{n}', 'w') as f: f.write('x')")
        self.assertLess(waits_in(self.away, "[put(n) for n in range(200)]", reason="a name"), 150)
        self.assertEqual(self.away.run("put('last'), stat('d/e')"), self.native.run("None, stat('d/e')"))

    def test_the_load_is_asked_for_between_reads_of_an_output(self):
        """OpenMP's dynamic teams do that."""
        self.once("os.write(out, bytes(range(200))), os.lseek(out, 0, 0)")
        self.assert_few(waits_in, "[(len(os.getloadavg()), os.read(out, 1)) for _ in range(200)]", 200)

    def test_a_log_is_opened_for_each_line(self):
        self.once("def log():\n with open(name, 'a') as file: return file.tell(), file.write('line')")
        self.assert_few(waits_in, "[log() for _ in range(100)]", 350)


def count_watched(paths):
    """Asks the file server's inotify instance, which is in the lab's mover."""
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if {b"mover", os.environb[b"OMIG_DIR"]} <= set((process / "cmdline").read_bytes().split(b"\0")):
                watches = "".join(each.read_text() for each in process.glob("fdinfo/*"))
                inodes = set(watches.split())
                return sum(f"ino:{os.stat(path).st_ino:x}" in inodes for path in paths)
        except OSError:
            continue
    return None


@unittest.skipUnless(os.geteuid() == 0, "only root can read a mover's descriptors")
class Watches(PatternCase):
    def test_they_outlast_one_pass_at_home(self):
        """Other programs' opens of watched files count too, and any unmount drops all. So one success is enough."""
        self.assertTrue(any(self.outlast_one_pass(f"tree{attempt}") for attempt in range(6)))

    def outlast_one_pass(self, directory):
        names = make_files([f"{directory}/{number}" for number in range(1500)])
        self.away.run(f"[cat(name) for name in {names}]")
        self.away.move("home")
        for part in range(0, len(names), 100):
            self.native.run(f"[cat(name) for name in {names[part:part + 100]}]")
            count_watched(names[:1])  # The server gets to take the events in several turns.
        self.away.move("node2")
        self.away.run("stat('d/f')")
        return (count_watched(names) or 0) > len(names) / 2

    def test_writers_that_came_while_no_guest_was_away_are_found(self):
        names = make_files([f"tree/{number}" for number in range(300)])
        read_all = f"[cat(name)[:1] for name in {names}]"
        before = self.same(read_all)
        self.away.move("home")
        self.native.run("import mmap", f"maps = [mmap.mmap(os.open(name, os.O_RDWR), 1) for name in {names}]",
                        "for each in maps: each[0] = 33")
        self.away.move("node2")
        self.assertNotEqual(self.once(read_all), before)

    def test_they_end_when_only_programs_at_home_use_the_files(self):
        names = make_files([f"tree/{number}" for number in range(700)])
        read_all = f"[cat(name) for name in {names}]"
        self.same(read_all)
        self.away.run("stat('d/f')")  # The server has then taken all events.
        # It may drop single files, whose opens it could not keep up with.
        until(lambda: count_watched(names))
        self.away.move("home")
        until(lambda: self.native.run(read_all) and count_watched(names) == 0)
        Path(names[0]).write_text("changed")
        self.away.move("node2")
        self.once(read_all)


if __name__ == "__main__":
    unittest.main()
