# SPDX-License-Identifier: Apache-2.0
"""Prefetch and the store keep the waits few on a node that has lost what it had, or that never had it."""
import os
import re
import subprocess
import time
import unittest
from pathlib import Path

from test_local import sent_bytes
from workers import Case, until, waits_of

# Only files that are a minute old enter an access list. No guess from a file's neighbours finds the next of these.
SCATTERED = sorted({path.parent: str(path) for path in Path("/usr/include").rglob("*.h*")}.values())[:100]
READ_SCATTERED = f"[cat(path) for path in {SCATTERED}]"


def misses_in(worker, step):
    """Waits for a prefetch that is under way are left out, because their number depends on the machine's load."""
    def misses():
        return waits_of(worker, reason="a name") + waits_of(worker, reason="a file's bytes")
    before = misses()
    worker.run(step)
    return misses() - before


class AccessLists(Case):
    def test_a_program_gets_its_files_back_after_a_mount_has_ended_the_tree(self):
        self.once(READ_SCATTERED)
        for _ in range(2):
            if subprocess.run(["mount", "-t", "tmpfs", "none", "d"], stderr=subprocess.DEVNULL).returncode != 0:
                self.skipTest("only root can mount")
            subprocess.run(["umount", "d"], check=True)
            worker = self.worker()
            worker.move("node2")
            self.assertIn(misses_in(worker, READ_SCATTERED), range(1, len(SCATTERED) // 3))
        self.once(READ_SCATTERED)

    def test_absent_names_are_answered_on_another_node_too(self):
        step = f"[os.path.exists(path + '.absent') for path in {SCATTERED[::-1]}]"
        self.once(step)
        self.away.move("node3")
        self.assertLess(misses_in(self.away, step), len(SCATTERED) // 3)
        self.once(step)


class Relatives(Case):
    """No guest has read these files yet. The tests' own process is the workers' parent."""
    MISS = "[(os.makedirs(str(n), exist_ok=True), os.path.exists(f'{n}/name')) for n in range(20)]"

    def test_what_the_parent_has_read_is_prefetched(self):
        paths = SCATTERED[::2]
        for path in paths:
            Path(path).read_bytes()
        self.expect_few_misses(paths)

    def test_so_is_what_a_sibling_at_home_has_read_through_a_link(self):
        os.symlink("/", "root")
        paths = [f"{self.root}/root{path}" for path in SCATTERED[1::2]]
        self.native.run(f"[cat(path) for path in {paths}]")
        self.expect_few_misses(paths)

    def expect_few_misses(self, paths):
        step = f"[cat(path) for path in {paths}]"
        self.assertLess(misses_in(self.away, step), len(paths) * 2 // 3)
        self.once(step)

    def test_a_file_that_others_cannot_read_is_left_out(self):
        private, public = "/etc/.pwd.lock", "/etc/shells"
        os.symlink(private, link := f"{self.root}/link-to-private")
        # These very calls put the two names into this process' log.
        found = [os.stat(path) for path in (link, public) if os.path.exists(path)]
        if [each.st_mode & 4 for each in found if time.time() - each.st_ctime > 61] != [0, 4]:
            self.skipTest("this system lacks such a pair of old files")
        self.once(self.MISS)

        def lists():
            self.away.run("os.stat('d')")
            return b"".join(path.read_bytes() for path in Path(os.environ["OMIG_DIR"]).glob("prefetch/" + "?" * 16))
        until(lambda: public.encode() in lists())
        self.assertNotIn(private.encode(), lists())
        self.assertNotIn(link.encode(), lists())

    def test_a_full_log_and_long_paths_change_nothing(self):
        step = "len({os.stat('/' * n + '.' + '/' * m).st_ino for n in range(1, 700, 3) for m in range(40)})"
        self.assertEqual(self.native.run(step, "stat('/absent')"), ["1", "ENOENT"])
        self.once(self.MISS, step)


class NewDirectories(Case):
    def test_a_file_comes_with_the_links_that_lead_to_it(self):
        for number in range(20):
            for step in "abc":
                Path(f"{step}{number}").mkdir()
            Path(f"c{number}/file").write_text(str(number))
            Path(f"b{number}/link").symlink_to(f"../c{number}/file")
            Path(f"a{number}/link").symlink_to(f"{self.root}/b{number}/link")
        step = "[cat(f'a{n}/link') for n in range(20)]"
        self.assertLess(misses_in(self.away, step), 35)
        self.once(step)

    def test_a_tree_of_which_little_is_read_does_not_travel(self):
        """No two files have the same name, because a name that is read in three directories is fetched from all."""
        for number in range(600):
            Path(f"tree/{number // 20}").mkdir(parents=True, exist_ok=True)
            Path(f"tree/{number // 20}/{number // 20}-{number % 20}").write_bytes(os.urandom(20_000))
        self.once("len(os.listdir('tree'))", "[len(os.listdir(f'tree/{n}')) for n in range(3)]",
                  "[stat(f'tree/{n}/{n}-{m}') for n in range(30) for m in range(20)]")
        before = sent_bytes()
        self.once("[cat(f'tree/{n}/{n}-{m}') for n in range(3) for m in range(3)]")
        self.once("cat('tree/29/29-0')")
        self.assertLess(sent_bytes() - before, 2_500_000)  # The four directories have 1.6 MB, and the tree has 12.

    def test_a_small_one_comes_described(self):
        for number in range(20):
            Path(f"package{number}").mkdir()
            for name in "abc":
                Path(f"package{number}/{name}").touch()
        step = "[os.path.exists(f'package{n}/{name}') for n in range(20) for name in 'xaybzc']"
        self.assertLess(misses_in(self.away, step), 30)
        self.once(step)


class LongLinks(Case):
    def setUp(self):
        super().setUp()
        for name in ("earlier", "in"):
            Path(name).write_bytes(os.urandom(30_000_000))
        if misses_in(self.away, "len(open('earlier', 'rb').read())") < 3:
            self.skipTest("new files of this file system are not cached")

    def test_a_part_of_the_input_travels_while_the_program_starts(self):
        def sent_for(argument, least):
            before = sent_bytes()
            words = [os.environ["OMCTL"], "run", "-n", "node2", "--", "sh", "-c", "echo; read line", argument]
            with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
                program.stdout.readline()
                until(lambda: sent_bytes() > before + least)
            return sent_bytes() - before
        without = min(sent_for("absent", 0) for _ in range(2))
        self.assertLess(sent_for("in", without + 500_000), without + 15_000_000)

    def test_the_send_buffer_is_larger_than_the_kernel_would_make_it(self):
        limit = Path("/proc/sys/net/core/wmem_max")
        if not limit.exists() or int(limit.read_text()) < 4 << 20:
            self.skipTest("this kernel grants no larger one")
        sizes = re.findall(r",tb(\d+)", subprocess.check_output(["ss", "-tmn"], text=True))
        self.assertGreaterEqual(max(map(int, sizes)), 8 << 20)


class WritableLibraries(Case):
    def test_one_that_the_target_has_too_does_not_travel(self):
        Path("library").write_bytes(os.urandom(40_000_000))
        Path("library").chmod(0o775)  # conda installs them so.
        self.away.move("home")
        self.once("import zlib", "file = open('library'); mapped = mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE)")
        before = sent_bytes()
        self.away.move("node2")
        self.once("zlib.crc32(mapped)")
        self.assertLess(sent_bytes() - before, 20_000_000)


class EvictedFiles(Case):
    def test_a_tree_that_is_larger_than_the_cache_is_prefetched_again(self):
        for number in range(18_000):
            Path(f"tree/{number // 100}").mkdir(parents=True, exist_ok=True)
            with open(f"tree/{number // 100}/{number}", "w") as file:
                file.write(str(number))
                os.ftruncate(file.fileno(), 16 << 10)
        step = "hash(tuple(int(cat(f'{top}/{name}'), 16) for top, _, names in os.walk('tree') for name in names))"
        self.once(step)
        self.assertLess(misses_in(self.away, step), 2_000)
        self.once(step)


class NewLibraries(Case):
    def test_one_that_was_new_at_its_first_use_is_stored_once_it_has_settled(self):
        Path("library").write_bytes(os.urandom(100_000))
        step = ("file = open('library'); mapped = mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE)",
                "hash(int.from_bytes(mapped[:], 'big'))", "file.close(), mapped.close()")
        status = os.stat("library")
        stores = Path(os.environ["OMIG_DIR"]).with_name("node2")
        copies = f"stores/*/contents/*-{status.st_ino}-{status.st_size}-*"
        self.once(*step)
        self.assertEqual(list(stores.glob(copies)), [])
        if subprocess.check_output(["stat", "-f", "-c", "%T", "."], text=True).strip() in ("tmpfs", "overlayfs"):
            self.skipTest("the temporary directory is on no disk of its own")
        time.sleep(status.st_ctime + 62 - time.time())  # Nothing can set a ctime back.
        self.once(*step)
        self.assertEqual([path.read_bytes() for path in stores.glob(copies)], [Path("library").read_bytes()])
        Path("library").write_bytes(os.urandom(100_000))
        self.once(*step)


if __name__ == "__main__":
    unittest.main()
