# SPDX-License-Identifier: Apache-2.0
"""Other nodes' files under omigfs (MFS), and reads that do not pass through home (DFSA)."""
import contextlib
import errno
import fcntl
import mmap
import os
import shutil
import signal
import subprocess
import unittest
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bad_blocks import mount_bad_file
from servers import NODES, Server, await_tick, common_directory, on_node, require_mounts
from workers import Case, homed, until, waits_in

OMCTL = os.environ["OMCTL"]
USER, OTHER, GROUP, NOBODY = 54321, 54322, 54323, 65534
LARGE = 32 << 20
CHECKSUM = """
import zlib
def checksum(path):
    with open(path, 'rb', 0) as file:
        total = 0
        while piece := file.read(100_000): total = zlib.crc32(piece, total)
        return total
"""
WORK = """
set -e; umask 027
mkdir -p a/b; seq 50000 >a/f; echo more >>a/f; cp -p a/f copy; truncate -s 9 copy; mv copy a/b/g; ln a/f hard
ln -s a/b soft; chmod 604 hard; touch -d @5.25 hard; touch -h -d @7 soft; sync a/f; cp /bin/echo e; ./e runs; rm e
stat -c '%n %a %h %s %u %g %.2Y' a/f soft; cksum hard soft/g; test hard -ef a/f; readlink soft; stat -fc %l .
rmdir a || mkdir a || cat none || test -x hard || find . -printf '%p %y %m\\n' | sort
exec 3<a/f; mv a c; cksum c/f; rm -rf c soft hard; ls -A; sort /dev/fd/3 | cksum
perl -e 'truncate q(/dev/fd/3), 5 or die'; stat -Lc '%h %s' /dev/fd/3; stat -Lfc %l /dev/fd/3
"""


@contextlib.contextmanager
def acting_as(user: int, *groups: int) -> Iterator[None]:
    before = os.getgroups()
    os.setgroups(groups)
    os.setegid(user)
    os.seteuid(user)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)
        os.setgroups(before)


def bytes_on_homes_link() -> int:
    rows = [line.replace(":", " ").split() for line in Path("/proc/net/dev").read_text().splitlines()[2:]]
    return sum(int(row[1]) + int(row[9]) for row in rows if row[0] != "lo")


@contextlib.contextmanager
def stopped_servers() -> Iterator[list[int]]:
    daemon = (Path(os.environ["OMIG_DIR"]).parent / "node3/homed.pid").read_text().strip()
    servers = [int(pid) for pid in subprocess.check_output(["pgrep", "-P", daemon, "-f", "omig-host export"]).split()]
    for pid in servers:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield servers
    finally:
        for pid in servers:
            os.kill(pid, signal.SIGCONT)


def write_large(path: Path) -> str:
    data = os.urandom(100_003) * (LARGE // 100_003)
    path.write_bytes(data)
    path.chmod(0o644)
    await_tick(path)
    return str(zlib.crc32(data))


class Exporting(Case):
    def setUp(self) -> None:
        require_mounts(self)
        os.umask(0o022)
        super().setUp()
        self.once(CHECKSUM)

    def set(self, node: str, name: str, value: object) -> None:
        self.addCleanup(homed, {"op": "set", name: homed({"op": "settings"}, node)["settings"][name]}, node)
        self.assertTrue(homed({"op": "set", name: value}, node)["ok"])

    def why_after_reading(self, path: Path, checksum: str) -> str:
        self.assertEqual(self.away.run(f"checksum('{path}')"), [checksum])
        return subprocess.check_output([OMCTL, "why", str(self.away.pid)], text=True)

    def assert_read_without_home(self, path: Path, checksum: str) -> None:
        """The first megabytes pass through home, and on a busy machine a direct read may time out."""
        def is_direct() -> bool:
            before = bytes_on_homes_link()
            why = self.why_after_reading(path, checksum)
            return "without going through home" in why and bytes_on_homes_link() - before < LARGE // 20
        if not is_direct():
            until(is_direct)


class WithMfs(Exporting):
    def setUp(self) -> None:
        super().setUp()
        self.top = common_directory(self)
        subprocess.run(on_node(3, "mount", "-t", "tmpfs", "none", self.top), check=True)  # Only node 3 has these files.
        self.disk = Path(f"/proc/{NODES[2]['holder_pid']}/root{self.top}/data")
        self.disk.mkdir()
        self.disk.chmod(0o777)
        (self.disk / "f").write_text("on node 3")
        (self.disk / "../secret").write_text("not exported")
        self.set("node3", "mfs_exports", f"{self.top}/data/")
        mount, omigfs = common_directory(self), Path(OMCTL).with_name("omigfs")
        if not omigfs.exists() or subprocess.run(on_node(1, omigfs, mount)).returncode != 0:
            self.skipTest("omigfs is not built, or cannot mount")
        self.addCleanup(subprocess.run, ["umount", "--lazy", mount], check=True)
        self.mfs = mount / "mfs"
        self.data = Path(f"{self.mfs}/3{self.top}/data")
        until(lambda: os.path.exists(self.data))


class Mfs(WithMfs):
    def test_programs_work_as_on_a_disk(self) -> None:
        outputs = []
        self.top.chmod(0o777)
        for place in (self.top, self.data):
            outputs.append(subprocess.check_output(["sh", "-c", f"mkdir {place}/w && cd {place}/w || exit {WORK}"],
                                                   user=USER, group=USER, extra_groups=[], stderr=subprocess.STDOUT,
                                                   env={"PATH": "/usr/bin:/bin"}, cwd="/"))
        self.assertEqual(*outputs)

    def test_a_file_that_is_removed_while_open(self) -> None:
        with acting_as(USER):
            (self.data / "own").mkdir(0o700)
            with open(self.data / "own/f", "w+b", 0) as file:
                os.unlink(file.name)
                file.write(b"text")
                self.assertEqual((os.pread(file.fileno(), 9, 0), os.fstat(file.fileno()).st_size), (b"text", 4))
                self.assertEqual(os.listdir(self.data / "own"), [])

    def test_appending_can_be_switched_on_and_off(self) -> None:
        """make switches it on for its output."""
        (self.disk / "f").write_text("12")
        (self.disk / "f").chmod(0o666)
        with open(self.disk / "f", "ab", 0) as other, acting_as(USER), open(self.data / "f", "r+b", 0) as file:
            fcntl.fcntl(file, fcntl.F_SETFL, os.O_APPEND)
            other.write(b"other")
            file.write(b"end")
            fcntl.fcntl(file, fcntl.F_SETFL, 0)
            os.pwrite(file.fileno(), b"X", 0)
        self.assertEqual((self.disk / "f").read_text(), "X2otherend")

    def test_a_bad_block_is_no_end_of_file(self) -> None:
        """Unlike `read`, `sendfile` passes through the page cache."""
        (self.disk / "bad").mkdir()
        mount_bad_file(self, self.top / "data/bad", tuple(on_node(3)))
        self.set("node3", "mfs_exports", f"{self.top}/data/bad")
        until(lambda: os.path.exists(self.data / "bad/f"))
        with open(self.data / "bad/f", "rb") as source, open("copy", "wb") as copy:
            with self.assertRaisesRegex(OSError, "Input/output"):
                while os.sendfile(copy.fileno(), source.fileno(), None, 1 << 20):
                    pass

    def test_a_link_is_as_long_as_its_target(self) -> None:
        for name, target in ("absolute", "/etc/passwd"), ("relative", "f"):
            (self.disk / name).symlink_to(target)
            self.assertEqual((self.data / name).lstat().st_size, len(os.readlink(self.data / name)))

    def test_nodes_have_names(self) -> None:
        self.assertEqual(sorted(os.listdir(self.mfs)), ["1", "2", "3", "here", "home", "node1", "node2", "node3"])
        steps = [f"os.readlink('{self.mfs}/{name}')" for name in ("here", "home", "node3", "9")]
        self.assertEqual(self.native.run(*steps), ["'1'", "'1'", "'3'", "ENOENT"])
        self.assertEqual(self.away.run(*steps), ["'2'", "'1'", "'3'", "ENOENT"])
        self.set("node1", "mfs_exports", str(self.top))
        (self.top / "own").touch()
        self.assertEqual(os.listdir(f"{self.mfs}/home{self.top}"), ["own"])

    def test_a_guest_sees_changes(self) -> None:
        for text in ("first", "other"):
            (self.disk / "f").write_text(text)
            await_tick(self.disk / "f")
            self.assertEqual(self.same(f"open('{self.data}/f').read()"), [repr(text)])

    def test_nothing_is_served_unless_it_is_named_and_switched_on(self) -> None:
        self.assertRaises(PermissionError, os.listdir, self.mfs / "2")
        for wrong in ("data", "/a::/b", "/a /b", "/a,/b"):
            self.assertIn("absolute paths", homed({"op": "set", "mfs_exports": wrong}, "node2")["reason"])
        self.set("node3", "mfs", True)
        mosctl = ["bash", "-c", 'exec -a mosctl "$0" "$1"', OMCTL]
        with open(self.data / "f", "rb", 0) as file:
            subprocess.run(on_node(3, *mosctl, "nomfs"), check=True)
            self.assertRaises(OSError, file.read, 1)
        self.assertRaises(PermissionError, os.listdir, self.data)
        subprocess.run(on_node(3, *mosctl, "mfs"), check=True)
        self.assertEqual((self.data / "f").read_text(), "on node 3")

    def test_users_have_their_own_rights_and_root_none(self) -> None:
        with acting_as(USER, GROUP):
            (self.data / "own").mkdir(0o750)
            os.chown(self.data / "own", -1, GROUP)
            (self.data / "own/f").touch()
        with acting_as(OTHER, GROUP):
            os.stat(self.data / "own/f")
        (self.disk / "f").chmod(0o660)
        for user in (OTHER, 0):
            with acting_as(user, 0):
                self.assertRaises(PermissionError, os.stat, self.data / "own/f")
                self.assertRaises(PermissionError, open, self.data / "f")
        (self.data / "roots").touch()
        self.assertEqual([(self.disk / name).stat().st_uid for name in ("own", "roots")], [USER, NOBODY])

    def test_nothing_leads_out(self) -> None:
        for name, target in {"up": "../secret", "absolute": f"{self.top}/secret", "in": f"{self.top}/data/f"}.items():
            (self.disk / name).symlink_to(target)
        for name in ("../secret", "up", "absolute"):
            self.assertRaises(FileNotFoundError, open, self.data / name)
        self.assertEqual((self.data / "in").read_text(), "on node 3")
        self.assertEqual(os.listdir(self.data / ".."), ["data"])
        self.assertRaises(OSError, os.rename, self.data / "f", self.data / "../f")
        # Only the server can stop this one, because the client's kernel has resolved the directory before.
        (self.disk / "d").mkdir()
        directory = os.open(self.data / "d", os.O_RDONLY)
        self.addCleanup(os.close, directory)
        (self.disk / "d").rmdir()
        (self.disk / "d").symlink_to("..")
        self.assertRaises(OSError, os.open, "secret", os.O_RDONLY, dir_fd=directory)
        (self.disk / "mount").mkdir()
        subprocess.run(on_node(3, "mount", "--bind", self.top, self.top / "data/mount"), check=True)
        self.assertRaises(OSError, open, self.data / "mount/secret")

    def test_a_reader_finds_what_it_has_written_through_another_descriptor(self) -> None:
        """The library answers those reads, because a writer does not keep such a file out of the cache."""
        self.set("node1", "quota_free", str(self.mfs.parent))
        for node in ("home", "node2"):
            self.away.move(node)
        for worker in (self.native, self.away):
            (path := self.disk / str(worker.pid)).write_bytes(b"o" * 100_000)
            path.chmod(0o666)
            await_tick(path)
        self.once("for _ in range(40): cat('d/f')", f"name = f'{self.data}/{{os.getpid()}}'",
                  "with open(name + '.first', 'wb', 0) as first: [first.write(b'x') for _ in range(4)]",
                  "reader, writer = os.open(name, os.O_RDONLY), os.open(name, os.O_WRONLY)", "os.fstat(writer).st_size",
                  "for _ in range(200): os.read(reader, 10)", "os.pwrite(writer, b'new', 2000)", "os.read(reader, 3)")

    def test_a_thread_finds_a_write_while_another_closes_its_descriptor(self) -> None:
        self.set("node1", "quota_free", str(self.mfs.parent))
        for node in ("home", "node2"):
            self.away.move(node)
        (self.disk / "f").chmod(0o666)
        self.away.run(f"import queue, threading; name, closing = '{self.data}/f', queue.Queue()",
                      "def close():\n while True: os.close(closing.get()); closing.task_done()",
                      "threading.Thread(target=close, daemon=True).start()", """
def is_found(at):
    writer = os.open(name, os.O_WRONLY); time.sleep(0.03); os.fstat(writer), os.stat(name), os.stat(name)
    os.pwrite(writer, b'x', at); closing.put(writer); time.sleep(0.0002 * (at % 5))
    size = os.stat(name).st_size; closing.join()
    return size == at + 1
""")
        self.assertEqual(self.away.run("[at for at in range(100, 125) if not is_found(at)]"), ["[]"])

    def test_an_open_file_keeps_its_bytes_when_another_client_replaces_it(self) -> None:
        (self.disk / "new").write_text("REPLACING")
        await_tick(self.disk / "new")
        self.once(f"fd = os.open('{self.data}/f', os.O_RDONLY)", "os.read(fd, 3)", "os.fdatasync(fd)")
        (self.disk / "new").rename(self.disk / "f")
        await_tick(self.disk / "f")
        self.assertEqual((self.data / "f").read_text(), "REPLACING")
        self.assertEqual(self.once("os.read(fd, 4)", "os.pread(fd, 99, 0)"), ["b'node'", "b'on node 3'"])

    def test_a_guest_reads_straight_from_the_files_node(self) -> None:
        self.assert_read_without_home(self.data / "large", write_large(self.disk / "large"))


class MfsReplacements(WithMfs):
    """The exporting node changes names, as a build or the rotation of a log does."""

    def replace(self, name: str, data: bytes) -> None:
        (self.disk / "new").write_bytes(data)
        os.chown(self.disk / "new", NOBODY, NOBODY)
        (self.disk / "new").chmod(0o755)
        (self.disk / "new").rename(self.disk / name)

    def test_each_descriptor_maps_and_sends_its_own_file(self) -> None:
        versions, files = [os.urandom(size) for size in (300_000, 200_000, 400_000)], []
        for data in versions:
            self.replace("f", data)
            files.append(self.enterContext(open(self.data / "f", "rb", 0)))
        for file, data in zip(files, versions):
            with mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE) as mapping, open("copy", "wb") as copy:
                self.assertTrue(mapping[:] == data)
                while os.sendfile(copy.fileno(), file.fileno(), None, 1 << 20):
                    pass
            self.assertTrue(Path("copy").read_bytes() == data)

    def test_a_program_outlives_its_replacement_and_a_move(self) -> None:
        self.replace("sh", Path("/bin/bash").read_bytes())
        script = "echo ready; read; declare -A of=([a]=1); printf '%q\\n' ${!of[@]}{1..2}"
        with subprocess.Popen([self.data / "sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shell:
            assert shell.stdout
            shell.stdout.readline()
            self.replace("sh", Path("/bin/dash").read_bytes())
            self.assertTrue(homed({"op": "migrate", "pid": shell.pid, "to": "node2"})["ok"])
            self.assertEqual(subprocess.check_output([self.data / "sh", "-c", "echo new"]), b"new\n")
            self.assertEqual(shell.communicate(b"\n")[0], b"a1\na2\n")

    def test_a_descriptor_follows_its_file_through_a_rename(self) -> None:
        self.replace("log", b"old")
        with open(self.data / "log", "rb", 0) as file:
            (self.disk / "log").rename(self.disk / "log.1")
            self.assertEqual(os.fstat(file.fileno()).st_size, 3)
            self.replace("log", b"the new one")
            os.chmod(file.fileno(), 0o600)
            self.assertEqual(Path(f"/proc/self/fd/{file.fileno()}").read_bytes(), b"old")
        self.assertEqual([(self.disk / name).stat().st_mode & 0o777 for name in ("log.1", "log")], [0o600, 0o755])

    def test_readers_get_a_whole_version_of_a_file_that_is_replaced_all_the_time(self) -> None:
        versions = [b"a" * 20_000, b"b" * 5_000]
        self.replace("f", versions[0])
        with ThreadPoolExecutor(4) as pool:
            reads = [pool.submit((self.data / "f").read_bytes) for _ in range(200)]
            while not reads[-1].done():
                for data in versions:
                    self.replace("f", data)
        self.assertTrue({each.result() for each in reads} <= set(versions))

    def test_another_user_gets_no_rights_from_an_open_file(self) -> None:
        self.replace("f", b"private")
        (self.disk / "f").chmod(0o600)
        with open(self.data / "f", "rb", 0), acting_as(USER):
            self.assertRaises(PermissionError, open, self.data / "f")
            self.assertRaises(PermissionError, os.chmod, self.data / "f", 0o666)

    def test_a_replacement_is_not_truncated_through_the_old_files_descriptor(self) -> None:
        self.replace("f", b"old")
        (self.disk / "f").chmod(0o666)
        with open(self.data / "f", "rb", 0) as file:
            self.replace("f", b"new")
            (self.disk / "f").chmod(0o666)
            with acting_as(USER), contextlib.suppress(OSError):
                os.close(os.open(f"/proc/self/fd/{file.fileno()}", os.O_WRONLY | os.O_TRUNC))
        self.assertEqual((self.disk / "f").read_bytes(), b"new")

    def test_no_path_is_wrong_while_its_directory_is_renamed_here(self) -> None:
        (self.data / "a").mkdir()
        (self.data / "a/f").write_text("x\n")
        with subprocess.Popen(["sh", "-ec", "for _ in $(seq 300); do read _ <f; test -s f; done"],
                              cwd=self.data / "a") as reader:
            while reader.poll() is None:
                os.rename(self.data / "a", self.data / "b")
                os.rename(self.data / "b", self.data / "a")
        self.assertEqual(reader.returncode, 0)

    def test_a_killed_program_does_not_wait_for_a_server_that_hangs(self) -> None:
        """The calls that it leaves behind must not be taken for those of the next program."""
        self.replace("f", b"text")
        writer = self.worker()
        writer.run(f"fd = os.open('{self.data}/f', os.O_RDWR)")
        with stopped_servers():
            writer.send("os.read(fd, 2)")
            until(lambda: "request_wait" in Path(f"/proc/{writer.pid}/wchan").read_text())
            writer.process.terminate()
            self.assertEqual(writer.process.wait(15), -signal.SIGTERM)
        self.assertEqual((self.data / "f").read_bytes(), b"text")


class MfsAndNodes(WithMfs):
    """One test needs a node with a CPU to spare, and others take up to half a minute."""

    def test_a_failed_lookup_is_forgotten(self) -> None:
        checksum = write_large(self.disk / "large")
        self.set("node3", "mfs_exports", "")
        until(lambda: not os.path.exists(self.data))
        self.once(f"stat('{self.data}/large')")
        self.set("node3", "mfs_exports", f"{self.top}/data/")
        until(lambda: os.path.exists(self.data))
        self.assert_read_without_home(self.data / "large", checksum)

    def test_bytes_are_not_asked_for_by_a_name_that_is_forbidden(self) -> None:
        write_large(self.disk / "large")
        self.once(f"fd = os.open('{self.data}/large', os.O_RDONLY)", "os.read(fd, 9)")
        (self.disk / "large").chmod(0)
        await_tick(self.disk / "large")
        step = "[os.pread(fd, 9, n << 18) for n in range(40)]"
        self.assertLess(waits_in(self.away, step, reason="a file's bytes"), 10)
        self.once(step)

    def test_a_reader_is_drawn_to_its_files(self) -> None:
        checksum = write_large(self.disk / "large")
        self.away.place = None
        self.set("node1", "balance", True)

        def has_gone() -> bool:
            self.assertEqual(self.native.run(f"checksum('{self.data}/large')"), [checksum])
            return any("files of node3" in move["reason"] and move["ok"] for move in homed({"op": "log"})["moves"])
        until(has_gone)
        self.away = self.native
        self.assert_read_without_home(self.data / "large", checksum)

    def test_a_write_that_has_failed_does_not_land_later(self) -> None:
        (self.disk / "f").chmod(0o666)
        with open(self.data / "f", "r+b", 0) as file, stopped_servers() as servers:
            self.assertRaises(OSError, file.write, b"older")
            (self.data / "f").write_text("newer")
            self.assertRaises(OSError, file.close)
        until(lambda: not any(os.path.exists(f"/proc/{pid}/cwd") for pid in servers))
        self.assertEqual((self.disk / "f").read_text(), "newer")

    def test_a_silent_node_gives_an_error(self) -> None:
        with open(self.data / "f", "rb", 0) as file:
            subprocess.run(on_node(3, "ip", "link", "set", "eth0", "down"), check=True)
            try:
                with self.assertRaises(OSError) as raised:
                    file.read(1)
                self.assertEqual(raised.exception.errno, errno.EIO)
                self.assertRaises(OSError, os.listdir, self.data)
            finally:
                subprocess.run(on_node(3, "ip", "link", "set", "eth0", "up"), check=True)
        until(lambda: os.path.exists(self.data / "f"))


class Dfsa(Exporting):
    def setUp(self) -> None:
        super().setUp()
        self.server, self.place = Server(self), common_directory(self)
        self.checksum = write_large(self.server.disk / "large")
        self.server.mount(1, self.place)
        self.set("node2", "dfsa", str(self.place))

    def assert_falls_back(self, reason: str) -> None:
        until(lambda: reason in self.why_after_reading(self.place / "large", self.checksum))
        self.assertEqual(homed({"op": "why", "pid": self.away.pid})["direct_bytes"], 0)

    def test_even_a_few_bytes_of_a_very_large_file_are_read_directly(self) -> None:
        os.truncate(self.server.disk / "large", 64 << 20)
        self.server.mount(2, self.place)

        def is_direct() -> bool:
            os.utime(self.place / "large")  # This drops what a read that has timed out has left in the cache.
            await_tick(self.server.disk / "large")
            self.once(f"f = open('{self.place}/large', 'rb', 0)", "os.pread(f.fileno(), 9, 5 << 20)")
            return bool(homed({"op": "why", "pid": self.away.pid})["direct_bytes"] > 0)
        until(is_direct)

    def test_reads_go_to_the_nodes_own_mount_and_follow_changes(self) -> None:
        self.server.mount(2, self.place)
        self.assert_read_without_home(self.place / "large", self.checksum)
        self.once(f"f = os.open('{self.place}/large', os.O_RDONLY)", "os.pread(f, 9, 5 << 20)")
        with open(self.place / "large", "r+b", 0) as file:
            os.pwrite(file.fileno(), b"from home", 5 << 20)
            self.assertEqual(self.same("os.pread(f, 9, 5 << 20)"), ["b'from home'"])

    def test_it_is_off_until_the_directory_is_named(self) -> None:
        self.server.mount(2, self.place)
        self.set("node2", "dfsa", "")
        self.assert_falls_back('the setting "dfsa" is off on node2')

    def test_another_file_with_that_path_size_and_mtime_is_not_taken(self) -> None:
        other = Server(self)
        write_large(other.disk / "large")
        shutil.copystat(self.server.disk / "large", other.disk / "large")
        other.mount(2, self.place)
        self.assert_falls_back("has another file")

    def test_root_has_no_rights_there(self) -> None:
        (self.server.disk / "large").chmod(0o600)
        self.server.mount(2, self.place)
        self.assert_falls_back("Permission denied")


if __name__ == "__main__":
    unittest.main()
