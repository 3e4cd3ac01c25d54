# SPDX-License-Identifier: Apache-2.0
"""Files that are open for writing, which no watch covers. The host only has observations of them."""
import functools
import os
import sys
import unittest
from pathlib import Path

from test_patterns import PatternCase
from workers import Case, waits_in

TEMPORARY = "import random, tempfile; files = [tempfile.TemporaryFile() for _ in range(6)]; " \
            "fds = [each.fileno() for each in files]; fd = fds[0]"
FILL = "[os.write(each, random.Random(n).randbytes(2_000_000)) for n, each in enumerate(fds)]"
COUNT_IN_BYTES = "(os.lseek(fd, 0, 0), int.from_bytes(os.read(fd, 8)))[1]"
COUNT_IN_STATUS = "max(0, os.fstat(fd).st_size - 100_001)"

# Each step of the model test is news, which ends all observations. These calls follow each other without any.
WANDER = """def wander(seed):
    chance, results = random.Random(seed), []
    places, strides = [0] * 3, [chance.choice([-9000, -32768, 8192, 20000]) for _ in range(3)]
    for each in fds[:3]:
        os.ftruncate(each, chance.choice([0, 100_000, 900_000]))
    for _ in range(1500):
        n = chance.randrange(1 + seed % 3)
        fd, size = fds[n], chance.choice([1, 500, 8192, 32768, 70_000])
        places[n] = at = (places[n] + strides[n] if chance.random() < 0.95 else chance.randrange(10**6)) % 10**6
        calls = [lambda: zlib.crc32(os.read(fd, size)), lambda: zlib.crc32(os.pread(fd, size, at)),
                 lambda: (os.lseek(fd, at, 0), zlib.crc32(os.read(fd, size))), lambda: os.lseek(fd, 0, 2),
                 lambda: os.write(fd, chance.randbytes(size)), lambda: os.pwrite(fd, chance.randbytes(size), at),
                 lambda: os.pwrite(twins[n], b'twin', at), lambda: os.ftruncate(fd, chance.choice([0, at])),
                 lambda: os.fstat(fd).st_size]
        results.append(chance.choices(calls, [20, 20, 40, 15, 15, 15, 1, 1, 1])[0]())
    return results"""


class OwnOutputs(PatternCase):
    def setUp(self):
        super().setUp()
        self.once(TEMPORARY, "def read_at(fd, at, size): return os.lseek(fd, at, 0), os.read(fd, size)[-4:]")

    def test_the_end_is_asked_for_before_each_write(self):
        """libtiff does that for each strip."""
        step = "[(os.lseek(fd, 0, 2), os.write(fd, b'strip'), os.pwrite(fd, b'head', n % 7 * 300)) for n in range(600)]"
        self.assert_few(waits_in, step, 300)

    def test_each_page_is_read_before_it_is_written(self):
        """netCDF's classic format is written in this way."""
        self.once("def page(n): return read_at(fd, n << 16, 8192), os.pwrite(fd, bytes([n % 256]) * 9000, n << 16)")
        self.assert_few(waits_in, "[(page(n), page(n - n % 2)) for n in range(600)]", 300)

    def test_a_read_behind_the_end_renews_that(self):
        """`getppid` is news, and the read then moves the file's access time."""
        self.once("def page(n): return read_at(fd, n << 16, 8192), os.pwrite(fd, b'page', n << 16)")
        self.assert_few(waits_in, "[(os.getppid() > 0, page(n), page(n + 1)) for n in range(0, 400, 2)]", 500)

    def test_several_are_read_by_turns(self):
        self.once(FILL)
        self.assert_few(waits_in, "[read_at(each, at, 8192) for at in range(0, 2_000_000, 8192) for each in fds]", 700)

    def test_two_are_read_backwards_by_turns(self):
        """SoX reverses a sound in this way."""
        self.once(FILL)
        self.assert_few(waits_in, "[(read_at(each, at, 4032), os.read(each, 8192)[-4:])"
                                  " for at in range(2_000_000, 0, -8192) for each in fds[:2]]", 240)

    def test_the_last_block_is_read_back_after_each_status(self):
        """ImageMagick writes a TIFF in this way. Each status takes a round trip."""
        self.once("def strip(n):\n return read_at(fd, os.fstat(fd).st_size & -4096, 4096),"
                  " os.write(fd, bytes([n]) * 40_001)")
        self.assert_few(waits_in, "[strip(n) for n in range(200)]", 320)

    def test_the_ends_of_several_are_asked_for_by_turns(self):
        self.assert_few(waits_in, "[(os.lseek(each, 0, 2), os.write(each, b'strip')) for each in fds * 100]", 150)

    def test_a_status_is_asked_for_between_reads(self):
        self.once(FILL, "def look(at): return read_at(fd, at, 100), [os.fstat(each).st_size for each in fds[:2]]")
        self.assert_few(waits_in, "[look(at) for at in range(0, 60_000, 100)]", 150)

    def test_a_closed_one_comes_whole_with_its_status(self):
        """`ar` and `strip` treat each member of an archive in this way."""
        self.once("def member(n):\n name = f'{os.getpid()}-{n}'\n with open(name, 'w') as out: out.write(str(n))\n"
                  " return os.stat(name).st_size, cat(name)")
        self.assert_few(functools.partial(waits_in, reason="a file's bytes"), "[member(n) for n in range(100)]", 10)

    def test_the_end_follows_every_kind_of_change(self):
        self.once("twin = os.open(f'/proc/self/fd/{fd}', os.O_WRONLY | os.O_APPEND)",
                  "def ends(): return os.lseek(fd, 0, 2), os.pread(fd, 9, 40_000), read_at(fd, 70_000, 9)")
        changes = ["os.write(fd, bytes(30))", "os.pwrite(fd, b'far', 40_001)", "os.pwrite(fd, b'near', 3)",
                   "os.write(twin, b'x' * 31_000)", "os.ftruncate(fd, 0)", "os.write(fd, b'behind a hole')",
                   "os.ftruncate(fd, 0)", "os.posix_fallocate(fd, 0, 70_004)", "os.truncate(f'/proc/self/fd/{fd}', 5)"]
        self.same(*[f"ends(), {change}, ends()" for change in changes], "os.pread(fd, 1, -1)", "os.lseek(fd, -6, 2)")

    def test_random_calls_have_native_results(self):
        first = int(os.environ.get("OMIG_TEST_SEED", 1))
        print(f"seeds {first} to {first + 5}", file=sys.stderr)
        self.once("import zlib; twins = [os.open(f'/proc/self/fd/{each}', os.O_WRONLY) for each in fds]", WANDER)
        for seed in range(first, first + 6):
            with self.subTest(seed=seed):
                self.assertIn(",", self.once(f"wander({seed})")[0])


class OtherWriters(Case):
    def setUp(self):
        super().setUp()
        for worker in (self.native, self.away):
            worker.run("log, marker = (os.open(name, os.O_RDWR | os.O_CREAT) for name in ('log', 'marker'))")

    def assert_never_behind(self, count, count_of_log=None):
        """The writer at home counts in the log first, so the marker can never be ahead."""
        self.native.send("n = 0\nwhile n % 1000 or not os.path.exists('stop'):\n n += 1\n for fd in log, marker:"
                         " os.pwrite(fd, b'x', 100_000 + n), os.pwrite(fd, n.to_bytes(8), 0)")
        self.addCleanup(Path("stop").touch)
        self.away.run(f"def count(fd): return {count} if fd == marker else {count_of_log or count}",
                      "os.pwrite(log, b'own', 9), os.pwrite(marker, b'own', 9)",
                      "def poll():\n behind, last, changes = 0, 0, 0\n while changes < 300:\n  seen = count(marker)\n"
                      "  behind, changes, last = behind + (count(log) < seen), changes + (seen != last), seen\n"
                      " return behind")
        self.assertEqual(self.away.run("poll()"), ["0"])

    def test_the_status_of_one_is_never_older_than_that_of_another(self):
        self.assert_never_behind(COUNT_IN_STATUS)

    def test_the_end_of_one_is_never_older_than_that_of_another(self):
        self.assert_never_behind("os.lseek(fd, 0, 2)")

    def test_the_bytes_of_one_are_never_older_than_those_of_another(self):
        self.assert_never_behind(COUNT_IN_BYTES)

    def test_the_bytes_of_one_are_never_older_than_the_status_of_another(self):
        self.assert_never_behind(COUNT_IN_STATUS, COUNT_IN_BYTES)

    def test_the_status_of_one_is_never_older_than_the_bytes_of_another(self):
        self.assert_never_behind(COUNT_IN_BYTES, COUNT_IN_STATUS)

    def test_an_append_shows_without_news(self):
        self.away.run("os.write(log, b'own'), os.lseek(log, 0, 2)")
        self.away.send("os.write(marker, b'ready')\nwhile os.lseek(log, 0, 2) == 3: pass", "os.pread(log, 9, 3)")
        self.native.run("while not os.fstat(marker).st_size: pass", "os.pwrite(log, b'other', 3)")
        self.assertEqual(self.away.receive()[1], "b'other'")


if __name__ == "__main__":
    unittest.main()
