# SPDX-License-Identifier: Apache-2.0
"""Files on a server, and in /dev/shm, are cached, and a guest sees them as a program at home does."""
import hashlib
import mmap
import os
import subprocess
import time
import unittest
from collections.abc import Callable
from pathlib import Path

from servers import USES_NFS, Server, await_tick, common_directory, on_node, require_mounts
from workers import Case, homed, until


def write_dated(file: Path, text: str, mtime_s: int) -> None:
    file.write_text(text)
    file.chmod(0o644)
    os.utime(file, (mtime_s, mtime_s))


class Cached(Case):
    def await_cached(self, step: str) -> None:
        """A file that has changed in the last moments is not cached yet, and confirmations expire each second."""
        def is_cached() -> bool:
            began = time.monotonic()
            calls: int = self.away.calls_home_for(f"[{step} for _ in range(50)] and None")
            return calls < 12 + time.monotonic() - began
        until(is_cached)

    def check_changes(self, top: Path) -> None:
        changes: list[Callable[[], object]] = [
            lambda: (top / "d/f").write_text("other"), lambda: (top / "d/new").write_text("x"),
            lambda: (top / "d/f").chmod(0o700), lambda: (top / "link").symlink_to("d"),
            lambda: (top / "d/new").rename(top / "d/f"), lambda: (top / "d").rename(top / "e"),
            lambda: (top / "d").mkdir(), lambda: (top / "link").unlink()]
        self.await_cached("(cat('m/d/f'), os.listdir('m/d'), os.access('m/d/new', 0))")
        for change in [lambda: None, *changes]:
            change()
            self.same("cat('m/d/f')", "stat('m/d/f')", "cat('m/d/new')", "sorted(os.listdir('m/d'))", "stat('m/d')",
                      "cat('m/link/f')", "os.access('m/d/f', os.X_OK)")

    def check_stores(self) -> None:
        self.await_cached("cat('m/d/f')")
        with open("m/d/f", "r+b") as opened, mmap.mmap(opened.fileno(), 0) as mapped:
            for text in (b"other", b"third"):
                mapped[:] = text
                self.same("cat('m/d/f')")


class DevShm(Cached):
    def test_it_is_cached_like_any_tmpfs(self) -> None:
        file = common_directory(self, "/dev/shm") / "f"
        file.write_text("first")
        self.await_cached(f"cat('{file}')")
        with open(file, "r+b") as opened, mmap.mmap(opened.fileno(), 0) as mapped:
            for text in (b"other", b"third"):
                mapped[:] = text
                self.same(f"cat('{file}')")
        file.unlink()
        self.same(f"cat('{file}')")

    def test_the_rest_of_dev_is_left_to_home(self) -> None:
        self.same("stat('/dev/shm/../null')[:2]", "stat('/dev/sh')", "'null' in os.listdir('/dev')", "cat('/dev/null')",
                  "os.readlink('/dev/fd')", "stat('/dev')[:2]", "os.chdir('/dev')", "os.getcwd()", "stat('zero')[:2]")


@unittest.skipUnless(os.environ.get("OMIG_TEST_MOUNTS"), "needs mount points in OMIG_TEST_MOUNTS")
class GivenMounts(Cached):
    """The mount points are separated by colons. Each needs 300 MiB of room, and gets a temporary directory."""

    def check_writes(self) -> None:
        self.away.run("f = os.open('m/written', os.O_WRONLY | os.O_CREAT)")
        self.assertLess(self.away.calls_home_for("[os.write(f, b'x') for _ in range(200)], os.close(f)"), 15)
        self.assertEqual(Path("m/written").read_text(), 200 * "x")

    def test_each_is_cached_and_exact(self) -> None:
        self.addCleanup(homed, {"op": "set", "quota_free": ""})
        homed({"op": "set", "quota_free": os.environ["OMIG_TEST_MOUNTS"]})
        for node in ("home", "node2"):
            self.away.move(node)
        for point in os.environ["OMIG_TEST_MOUNTS"].split(":"):
            with self.subTest(point):
                Path("m").unlink(missing_ok=True)
                Path("m").symlink_to(common_directory(self, point))
                Path("m/d").mkdir()
                Path("m/d/f").write_text("first")
                self.check_stores()
                self.check_changes(Path("m"))
                self.check_writes()


class FileServers(Cached):
    def mount(self, fuse_options: str = "rw", nfs_options: str = "rw") -> Path:
        server = Server(self)
        (server.disk / "d").mkdir()
        (server.disk / "d/f").write_text("first")
        os.mkdir("m")
        server.mount(1, self.root / "m", fuse_options, nfs_options)
        await_tick(server.disk / "d/f")
        return server.disk

    def await_loop(self) -> None:
        """The guest has said that it begins a loop, and the cache has answered some rounds of that."""
        self.away.receive()
        counts: list[int] = []

        def has_gone_round() -> bool:
            if (count := self.away.counts().get("calls_local")) is not None:
                counts.append(count)
            return bool(counts) and counts[-1] > counts[0] + 20
        until(has_gone_round)

    def test_changes_at_home(self) -> None:
        self.mount("attr_timeout=0,hard_remove", "actimeo=0")
        self.check_changes(Path("m"))

    def test_changes_by_another_client(self) -> None:
        self.check_changes(self.mount("attr_timeout=0,entry_timeout=0", "actimeo=0,lookupcache=none"))

    def test_an_open_finds_what_another_client_has_closed(self) -> None:
        """Home's kernel would go on using the attributes that it has, but for the open."""
        disk = self.mount("attr_timeout=600", "actimeo=600")
        for text in (b"other", b"third"):
            self.await_cached("cat('m/d/f')")
            (disk / "d/f").write_bytes(text)
            await_tick(disk / "d/f")
            self.assertEqual(self.away.run("cat('m/d/f')"), [repr(hashlib.sha256(text).hexdigest())])

    def test_a_change_is_seen_once_another_file_tells_of_it(self) -> None:
        disk = self.mount()
        self.away.send("os.write(1, b'[]\\n')", "while not os.path.exists('flag'): cat('m/d/f')", "cat('m/d/f')")
        self.await_loop()
        (disk / "d/f").write_text("other")
        Path("flag").touch()
        self.assertEqual(self.away.receive()[-1], repr(hashlib.sha256(b"other").hexdigest()))

    def test_a_change_that_nobody_tells_of_arrives(self) -> None:
        disk = self.mount()
        self.away.send("old = cat('m/d/f')", "os.write(1, b'[]\\n')", "while cat('m/d/f') == old: time.sleep(0.001)")
        self.await_loop()
        (disk / "d/f").write_text("other")
        self.away.receive()

    def test_a_store_through_a_mapping_at_home(self) -> None:
        self.mount()
        self.check_stores()

    def test_names_are_confirmed_in_batches(self) -> None:
        disk = self.mount()
        for number in range(100):
            (disk / f"d/{number}").write_text(str(number))
        await_tick(disk / "d/99")
        step = "[cat(f'm/d/{number}') for number in range(100)]"
        self.same(step)
        until(lambda: self.away.calls_home_for(step) < 50)

    def test_a_large_file_is_streamed(self) -> None:
        disk = self.mount()
        (disk / "large").write_bytes(os.urandom(5 << 20))
        await_tick(disk / "large")
        until(lambda: self.away.calls_home_for("cat('m/large')") < 200)  # It takes 1049 reads.
        self.same("cat('m/large')")

    def test_a_guest_reads_what_it_has_written(self) -> None:
        self.mount()
        self.once("f = os.open('m/d/f', os.O_WRONLY)")
        self.assertEqual(self.away.run("cat('m/d/f') and None", "os.write(f, b'longer')", "os.stat('m/d/f').st_size",
                                       "open('m/d/f').read()"), ["None", "6", "6", "'longer'"])
        if USES_NFS:
            self.assertLess(self.away.calls_home_for("[os.write(f, b'x') for _ in range(100)], os.close(f)"), 10)
            self.assertEqual(Path("m/d/f").read_text(), "longer" + 100 * "x")

    if not USES_NFS:
        def test_a_hidden_name_ends_with_the_last_close(self) -> None:
            self.mount()
            self.await_cached("cat('m/d/f')")
            # FUSE hears of the close a moment later, natively too. That pause is no news.
            step = ("f = os.open('m/d/f', 0); os.unlink('m/d/f'); hidden = [os.listdir('m/d') for _ in range(3)]; "
                    "os.close(f); time.sleep(0.1); left = os.listdir('m/d')")
            self.assertEqual(self.away.run(step, "len(hidden[-1]), left"), ["None", "(1, [])"])

        def test_files_that_bypass_the_page_cache_are_read_at_home(self) -> None:
            self.mount("direct_io")
            self.assertGreater(self.away.calls_home_for("[cat('m/d/f') for _ in range(20)]"), 40)

        def mount_without_ctime(self, place: Path) -> Path:
            """Like sshfs, it tells the mtime in whole seconds instead. Returns a file on its disk."""
            server = Server(self)
            write_dated(server.disk / "f", "first", 1000)
            server.mount(1, place, "ctime-from-mtime,attr_timeout=0")
            return server.disk / "f"

        def test_without_a_ctime_a_change_that_keeps_the_mtime_is_seen(self) -> None:
            os.mkdir("m")
            file = self.mount_without_ctime(self.root / "m")
            self.same("cat('m/f')", "cat('m/f')")
            for text in ("other", "third"):
                write_dated(file, text, 1000)
                self.same("cat('m/f')", "cat('m/f')")

        def test_without_a_ctime_installed_files_are_cached(self) -> None:
            require_mounts(self)
            subprocess.run(on_node(1, "mount", "-t", "tmpfs", "none", "/usr/src"), check=True)
            self.addCleanup(subprocess.run, on_node(1, "umount", "--lazy", "/usr/src"), check=True)
            file = self.mount_without_ctime(Path("/usr/src"))
            self.await_cached("cat('/usr/src/f')")
            write_dated(file, "other", 2000)
            self.same("cat('/usr/src/f')")


class QuotaFree(Case):
    WRITES = "[os.write(f, b'line\\n') for _ in range(200)] and None"

    def setUp(self) -> None:
        super().setUp()
        self.server = Server(self)
        os.mkdir("m")

    def declare(self, *points: str) -> str:
        """The guest arrives anew, and by way of another node. Returns what omctl has said."""
        self.addCleanup(homed, {"op": "set", "quota_free": ""})
        said = subprocess.run([os.environ["OMCTL"], "set", "quota_free", ":".join(f"{self.root}/{p}" for p in points)],
                              check=True, capture_output=True, text=True).stderr
        for node in ("home", "node3", "node2"):
            self.away.move(node)
        return said

    def create(self, directory: str = "m") -> None:
        self.once(f"name = f'{directory}/{{os.getpid()}}'; f = os.open(name, os.O_RDWR | os.O_CREAT | os.O_TRUNC)")

    def test_writes_wait_only_on_other_mounts(self) -> None:
        os.mkdir("other")
        for point in ("m", "other"):
            self.server.mount(1, self.root / point)
        os.mkdir("other/below")
        said = self.declare("m/", "other/below")
        self.assertEqual([line.split()[2] for line in said.splitlines() if "no effect" in line],
                         [f"{self.root}/other/below"])
        self.create("other/below")
        self.assertGreaterEqual(self.away.calls_home_for(self.WRITES), 200)
        self.create()
        self.assertLess(self.away.calls_home_for(self.WRITES), 15)
        self.assertEqual((self.server.disk / str(self.away.pid)).read_text(), 200 * "line\n")

    def test_a_guest_finds_its_writes_by_any_way(self) -> None:
        self.server.mount(1, self.root / "m")
        self.declare("m")
        self.create()
        self.same(self.WRITES, "os.stat(name).st_size", "os.write(f, b'end')", "open(name).read()", "os.lseek(f, 2, 0)",
                  "os.write(f, b'X')", "os.read(f, 9)", "os.pread(f, 9, 0)", "os.fstat(f).st_size", "os.lseek(f, 0, 2)")
        self.once(self.WRITES, "os.close(f)", "open(name).read()")

    def limit_disk(self, size: str) -> None:
        subprocess.run(on_node(1, "mount", "-t", "tmpfs", "-o", f"size={size}", "none", self.server.disk), check=True)
        self.addCleanup(subprocess.run, on_node(1, "umount", "--lazy", self.server.disk), check=True)

    def test_a_new_mount_does_not_get_the_space_of_an_old_one(self) -> None:
        """It gets the old one's device number, unless somebody else mounts in between."""
        self.limit_disk("1m")
        earlier = unittest.TestCase()
        self.addCleanup(earlier.doCleanups)
        for server in (Server(earlier), self.server):
            server.mount(1, self.root / "m", "big_writes")
            self.declare("m")
            self.create()
            results = self.once(*["os.write(f, bytes(1 << 16))"] * 17, "os.ftruncate(f, 0)", "os.close(f)")
            earlier.doCleanups()
        self.assertEqual(results[15:17], [str(1 << 16), "ENOSPC"])

    def test_a_disk_fills_at_the_same_write_as_at_home(self) -> None:
        self.limit_disk("300m")
        self.server.mount(1, self.root / "m", "big_writes")
        self.declare("m")
        self.create()
        results = self.once(*["os.write(f, bytes(1 << 20))"] * 302, "os.ftruncate(f, 0)", "os.close(f)")
        self.assertEqual(results[299:301], [str(1 << 20), "ENOSPC"])


if __name__ == "__main__":
    unittest.main()
