# SPDX-License-Identifier: Apache-2.0
"""A walk through many directories waits only a few times, whatever their size and whatever the node knew of them."""
import os
import random
import subprocess
import sys
import unittest
from pathlib import Path

from test_local import sent_bytes
from test_prefetch import misses_in
from workers import Case, waits_in

DIRECTORIES = 256
FEW = DIRECTORIES // 2  # Without prefetch there is at least one miss for each directory.
# The pause lets the tree have each state for a moment.
CHANGE_WAYS = """import os, time
for old, new in [('d', 'other'), ('other', 'd')] * 100_000:
    os.symlink(new, 'next'), os.rename('next', 'link'), os.rename(old + '/e', new + '/e'), time.sleep(0.005)"""
READ_ALL = "sorted(cat(f'{top}/{name}') for top, _, names in os.walk('tree') for name in names)"
STAT_ALL = "sorted(stat(f'{top}/{name}') for top, _, names in os.walk('tree') for name in names)"


def make_tree(files, place=lambda number: f"tree/{number // 16}/{number % 16}", size=500):
    paths = [Path(place(number), f"file{each}") for number in range(DIRECTORIES) for each in range(files)]
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(size))
    return [str(path) for path in paths]


class Walks(Case):
    def assert_few_misses(self, step):
        self.assertLess(misses_in(self.away, step), FEW)
        self.once(step)

    def test_one_file_in_each_directory(self):
        make_tree(1)
        self.assert_few_misses(READ_ALL)

    def test_files_that_were_rewritten_since_the_last_walk(self):
        make_tree(2)
        for step in (STAT_ALL, READ_ALL):
            self.once(step)
            make_tree(2)
            self.assert_few_misses(step)

    def test_files_that_were_added_since_the_last_walk(self):
        make_tree(1)
        self.once(STAT_ALL)
        for directory in Path("tree").glob("*/*"):
            (directory / "new").touch()
        self.assert_few_misses(STAT_ALL)

    def test_a_list_of_files_is_read(self):
        self.assert_few_misses(f"[cat(path) for path in {make_tree(1)}]")

    def test_a_list_of_files_in_a_deep_tree_is_checked(self):
        paths = make_tree(2, lambda number: "tree/" + "/".join(str(number >> bits & 3) for bits in (6, 4, 2, 0)))
        self.assert_few_misses(f"[stat(path) for path in {paths}]")

    def test_one_file_is_read_in_each_listed_subdirectory(self):
        make_tree(1, lambda number: f"tree/{number}")
        self.assert_few_misses("[cat(f'tree/{name}/file0') for name in sorted(os.listdir('tree'))]")

    def test_a_large_tree_is_followed_in_the_order_of_its_walk(self):
        """The tree is larger than what is prefetched at once."""
        self.once("def walk(top, order):\n"
                  " return [walk(each, order) if each.is_dir() else cat(each) for each in order(os.scandir(top))]",
                  "def by_name(entries): return sorted(entries, key=lambda entry: entry.name)")
        for top, order in enumerate(("list", "by_name", "lambda entries: list(entries)[::-1]")):
            for number in random.Random(top).sample(range(4000), 4000):
                Path(f"{top}/{number // 10}/{number}").mkdir(parents=True)
                Path(f"{top}/{number // 10}/{number}/file").write_text(str(number))
            with self.subTest(order=order):
                self.assertLess(misses_in(self.away, f"len(walk('{top}', {order}))"), 80)

    def test_one_kind_of_file_is_read(self):
        for path in make_tree(6)[::6]:
            os.rename(path, path + ".h")
        self.assert_few_misses(READ_ALL.replace("in names", "in names if name.endswith('.h')"))

    def test_each_directory_is_probed_before_it_is_listed(self):
        make_tree(1)
        self.once("def walk(top): return os.path.exists(f'{top}/.git') or [walk(each.path) for each in os.scandir(top)"
                  " if each.is_dir()]")
        self.assert_few_misses("walk('tree')")

    def test_links_to_another_tree_are_followed(self):
        for target in make_tree(1, lambda number: f"store/{number}"):
            link = Path(f"tree/{Path(target).parent.name[-1]}/{Path(target).parent.name}/link")
            link.parent.mkdir(parents=True)
            link.symlink_to(self.root / target)
        self.assert_few_misses(READ_ALL)

    def test_a_large_directory_is_taken_by_inode(self):
        os.mkdir("flat")
        for number in random.Random(1).sample(range(8000), 8000):
            Path(f"flat/{number:020}").touch()
        self.assert_few_misses("sum(each.stat().st_size for each in sorted(os.scandir('flat'), key=os.DirEntry.inode))")

    def test_links_are_not_opened_at_home(self):
        os.symlink("d", "link")
        steps = [f"os.close(os.open('link{end}', os.O_NOFOLLOW | {flags}))" for end in ("", "/")
                 for flags in (0, os.O_DIRECTORY, os.O_DIRECTORY | os.O_PATH, os.O_PATH)]
        self.same(*steps)
        self.assertEqual(waits_in(self.away, steps[0], call="openat", reason="execution at home"), 0)

    def test_a_search_for_modules_is_no_walk(self):
        make_tree(1, lambda number: f"tree/package{number}/compiled", 30_000)
        self.once("len(os.listdir('tree'))")
        before = sent_bytes()
        self.once("[(len(os.listdir(f'tree/package{n}')), cat(f'tree/package{n}/compiled/file0')) for n in range(12)]")
        self.assertLess(sent_bytes() - before, 1_500_000)

    def test_taking_the_first_name_of_a_spool_does_not_fetch_the_others_each_time(self):
        os.mkdir("spool")
        for number in range(10_000):
            Path(f"spool/item-{number:030}").touch()
        before = sent_bytes()
        self.once("len([os.unlink(next(os.scandir('spool'))) for _ in range(40)])")
        self.assertLess(sent_bytes() - before, 8_000_000)  # A listing has 560 kB.
        self.assertEqual(len(os.listdir("spool")), 9_920)  # The native run has taken 40 too.


class DirectoryDescriptors(Case):
    def test_a_chdir_up_or_through_a_link_waits_only_once(self):
        os.symlink("d/e", "link")
        tour = "os.chdir('link'), os.getcwd(), os.chdir('..'), stat('f'), os.chdir('..'), stat('d')"
        self.same(tour)
        self.assertLess(waits_in(self.away, f"[({tour}) for _ in range(20)]", call="newfstatat"), 10)

    def test_a_chdir_races_with_changes_of_its_way(self):
        """Home says where it has ended, because the tree has no name in /proc."""
        os.mkdir("other")
        os.symlink("d", "link")
        self.away.run("top = os.getcwd()", "below = os.open('d/e', os.O_RDONLY)",
                      "def agrees(): return os.getcwd() == os.readlink('/proc/self/cwd')")
        changer = self.enterContext(subprocess.Popen([sys.executable, "-S", "-c", CHANGE_WAYS]))
        self.addCleanup(changer.kill)
        for way in "os.chdir(top + '/link')", "os.fchdir(below) or os.chdir('..')":
            self.assertEqual(self.away.run(f"sum({way} or not agrees() for _ in range(300))"), ["0"])

    def test_paths_that_start_at_o_path_are_looked_up_here(self):
        self.same("stat('d/f')")
        self.once("d = os.open('d', os.O_PATH | os.O_DIRECTORY)")
        steps = ["stat('f', dir_fd=d)", "cat('f', dir_fd=d)", "stat('absent', dir_fd=d)"]
        self.same(*steps)
        self.assertLess(waits_in(self.away, f"[({steps[0]}, {steps[1]}) for _ in range(50)]"), 10)
        os.rename("d", "renamed")
        os.mkdir("d")
        Path("d/absent").touch()
        self.same(*steps)

    def test_o_path_allows_nothing_else(self):
        self.same("stat('d/f')", "os.listdir('d')", "os.listxattr('d')")
        self.once("d = os.open('d', os.O_PATH | os.O_DIRECTORY)", "stat('f', dir_fd=d)")
        self.same("os.listdir(d)", "os.listxattr(d)", "os.getxattr(d, 'security.capability')", "os.lseek(d, 0, 0)",
                  "os.read(d, 1)", "fcntl.fcntl(d, fcntl.F_GETFL)", "os.set_blocking(d, False)",
                  "status(os.fstat(d))", "os.open('d/f', os.O_PATH | os.O_DIRECTORY)",
                  "os.open('absent', os.O_PATH | os.O_DIRECTORY)", "os.fchdir(d)", "stat('f')")
        self.once("os.close(d)", "os.close(d)", "os.listdir('/proc/self/fd')")

    def test_a_change_of_o_nonblock_does_not_wait_and_reaches_home(self):
        self.same("stat('d/f')")
        self.once("d = os.open('d', os.O_RDONLY)")
        toggle = f"[fcntl.fcntl(d, fcntl.F_SETFL, n % 2 * {os.O_NONBLOCK}) for n in range(20)]"
        self.assertEqual(waits_in(self.away, toggle, call="fcntl"), 0)
        self.native.run(toggle)
        ask = "fcntl.fcntl(d, fcntl.F_GETFL)"
        self.once(ask)
        self.away.move("home")
        self.once(ask)


if __name__ == "__main__":
    unittest.main()
