#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""A protected program loses its node at each step of each kind of side effect, and ends as it does natively."""
import contextlib
import functools
import itertools
import os
import select
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import effects
import support
from support import LIMIT_S, Lab, exchange, wait_for

PYTHON = ("/usr/bin/python3", "-S", "-B")
PROTECT = ("--protect", "3600")
RUN = ("omctl", "run", *PROTECT, "--")
Outcome = tuple[int, str, str, bytes]


def outcome_of(process: subprocess.Popen[str], directory: str) -> Outcome:
    Path(directory, "away").touch()
    out, err = process.communicate(timeout=LIMIT_S)
    return process.returncode, out, err, b"".join(path.read_bytes() for path in Path(directory).glob("result"))


@functools.cache
def native(kind: str) -> Outcome:
    with tempfile.TemporaryDirectory() as directory:
        process = subprocess.Popen([*PYTHON, effects.__file__, kind], cwd=directory, text=True,
                                   stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        return outcome_of(process, directory)


def is_host(pid: int) -> bool:
    with contextlib.suppress(OSError):
        return b"omig-host" in Path(f"/proc/{pid}/cmdline").read_bytes()
    return False


class InALab(unittest.TestCase):
    nodes = 2

    def setUp(self) -> None:
        self.lab = self.enterContext(Lab(self.nodes))
        self.home = self.lab[1]

    def tearDown(self) -> None:
        for log in Path(self.lab.dir).glob("node*/host.log"):
            self.assertNotIn("is unprotected", log.read_text())

    def kill_hosts(self, node: int = 2) -> bool:
        """Returns false if they were dead already."""
        records = list(self.lab[node].dir.glob("hosts/*.json"))
        alive = [int(record.stem) for record in records if is_host(int(record.stem))]
        for pid in alive:
            os.kill(pid, signal.SIGKILL)
        wait_for("homed to miss them", lambda: not any(record.exists() for record in records))
        return bool(alive)

    def send(self, pid: int, node: str = "node2") -> None:
        wait_for(f"a move to {node}", lambda: self.home.ask("migrate", pid=pid, to=node)["ok"])

    def why(self, pid: int) -> str:
        return self.home.omctl("why", pid).stdout

    def need_mounts(self) -> None:
        if support.run(*self.lab.on(1, "readlink", "/proc/self/ns/mnt")).stdout.strip() in (
                "", os.readlink("/proc/self/ns/mnt")):
            self.skipTest("needs a lab with mount namespaces")


class Steps(InALab):
    def dies_in(self, kind: str, point: str) -> bool:
        with tempfile.TemporaryDirectory() as directory:
            process = self.lab.start(1, *RUN, *PYTHON, effects.__file__, kind, cwd=directory, stdout=subprocess.PIPE,
                                     stderr=subprocess.PIPE)
            ready = wait_for("its start", lambda: next(Path(directory).glob("ready-*"), None))
            pid = int(ready.name.removeprefix("ready-"))
            moved = self.home.omctl("migrate", pid, "node2", check=False)
            self.assertTrue(moved.returncode == 0 or point.startswith("arrive"), (kind, moved))
            self.assertEqual(native(kind)[2], "")
            self.assertEqual(outcome_of(process, directory), native(kind), f"{kind} at {point}")
        return not self.kill_hosts()

    def victims(self, point: str, kinds: list[str]) -> list[str]:
        self.lab.stop_homed(2)
        with mock.patch.dict(os.environ, OMIG_FAULT=point):
            self.lab.restart_homed(2)
        return [kind for kind in kinds if self.dies_in(kind, point)]

    def each_time(self, point: str, *spared: str) -> None:
        """The host dies when it first gets there, then the second time, and so on until no program lasts so long."""
        kinds = self.victims(point, effects.KINDS)
        self.assertLessEqual(set(effects.KINDS) - set(kinds), set(spared))
        for time in itertools.takewhile(lambda _: kinds, itertools.count(2)):
            kinds = self.victims(f"{point}:{time}", kinds)

    def test_some(self) -> None:
        kinds = ["prints", "appends", "reads_a_pipe", "takes_signals", "waits"]
        self.assertEqual(self.victims("call-completed:2", kinds), kinds)

    def test_at_the_commit(self) -> None:
        self.assertEqual(self.victims("arrive-committed", effects.KINDS), effects.KINDS)

    def test_before_a_checkpoint_counts(self) -> None:
        self.each_time("image-staged", "exits")

    def test_after_a_checkpoint(self) -> None:
        self.each_time("image-declared", "exits", "crashes", "forks", "starts_a_thread")

    def test_after_a_call(self) -> None:
        self.each_time("call-completed", "exits", "crashes", "executes", "forks", "starts_a_thread")

    def test_without_caches(self) -> None:
        self.home.omctl("set", "cache", "off")
        kinds = ["appends", "overwrites", "reads_files"]
        for time in (2, 3):
            self.assertEqual(self.victims(f"image-staged:{time}", kinds), kinds)

    def test_on_the_way_home(self) -> None:
        kinds = ["forks", "starts_a_thread"]
        for point in ("home-captured", "home-prepared"):
            self.assertEqual(self.victims(point, [*kinds, "crashes"])[:len(kinds)], kinds)

    def test_at_the_exit(self) -> None:
        if not self.victims("exit-staged", ["exits"]):
            self.skipTest("writes to this file system are not held")


class Losses(InALab):
    nodes = 3

    def test_it_leaves_again_and_each_recovery_is_reported(self) -> None:
        self.home.omctl("set", "protect", "on")
        process = self.lab.echo(1)
        for count in (1, 2):
            self.send(process.pid)
            exchange(process)
            self.kill_hosts()
            exchange(process)
            wait_for("the metric", lambda: self.home.metric("omig_guests_recovered_total") == count)
        self.assertIn("node2 is gone", self.why(process.pid))
        self.assertEqual(self.home.omctl("log").stdout.count("continues from its checkpoint"), 2)
        self.assertEqual(self.home.ask("timeline", pid=process.pid)["stays"][-1]["cause"], "recovery")
        self.assertEqual(self.home.metric("omig_guests_lost_total"), 0)

    def test_a_node_asks_for_protected_guests(self) -> None:
        self.lab[3].omctl("set", "protect_guests", "on")
        wait_for("the news", lambda: any(node.get("protect_guests") for node in self.home.ask("nodes")["nodes"]))
        process = self.lab.echo(1)
        self.send(process.pid)
        self.assertIn("only protected guests", self.home.omctl("migrate", process.pid, "node3", check=False).stderr)
        for node in ("home", "node3", "node2", "node3"):
            self.send(process.pid, node)
            exchange(process)
        self.kill_hosts(3)
        exchange(process)

    def test_held_writes_survive_moves_and_appear_by_themselves(self) -> None:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        script = ("import os, time\nfd = os.open('log', os.O_WRONLY | os.O_CREAT | os.O_APPEND)\nn = 0\n"
                  "while not os.path.exists('away'):\n  os.write(fd, b'%d ' % n)\n  n += 1\n"
                  "  time.sleep(0.001)\nprint(n)")
        process = self.lab.start(1, *RUN, *PYTHON, "-c", script, cwd=directory, stdout=subprocess.PIPE)
        log = directory / "log"
        wait_for("its start", log.exists)
        for node in ("node2", "node3", "home", "node2", "node3"):
            self.send(process.pid, node)
            size = log.stat().st_size
            wait_for("more lines", lambda: log.stat().st_size > size)
        self.kill_hosts(3)
        count = int(outcome_of(process, str(directory))[1])
        self.assertEqual(log.read_text().split(), [str(number) for number in range(count)])

    def test_a_program_with_many_effects_comes_home(self) -> None:
        process = self.lab.echo(1, job=PROTECT)
        self.send(process.pid)

        def is_home() -> bool:
            exchange(process, 50)
            return "has side effects too often" in self.why(process.pid)

        wait_for("its return", is_home)

    def test_a_guest_comes_home_to_become_protected(self) -> None:
        process = self.lab.echo(1)
        self.send(process.pid)
        self.home.ask("job", pid=process.pid, protect=60)
        wait_for("its return", lambda: "is to be protected" in self.why(process.pid))
        exchange(process)

    def test_a_stop_of_its_own_is_not_repeated(self) -> None:
        script = "$| = 1; print qq(ready\\n); <STDIN>; kill STOP => $$; exit 7"
        process = self.lab.start(1, *RUN, "perl", "-e", script, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        process.stdout.readline()
        self.send(process.pid)
        print(file=process.stdin, flush=True)
        self.assertEqual(os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED).si_code, os.CLD_STOPPED)
        self.kill_hosts()
        process.send_signal(signal.SIGCONT)
        self.assertEqual(process.wait(LIMIT_S), 7)

    def test_a_read_of_its_terminal_in_the_background_leaves_it_protected(self) -> None:
        shell = ("import os, subprocess, sys; os.getsid(0) == os.getpid() or os.setsid();"
                 "os.open(os.ttyname(os.openpty()[1]), os.O_RDWR);"
                 "job = subprocess.Popen(sys.argv[1:], process_group=0);"
                 "print(os.WSTOPSIG(os.waitpid(job.pid, os.WUNTRACED)[1])); job.kill()")
        script = "$| = 1; open TTY, '/dev/tty' or die; print qq($$\\n); <STDIN>; <TTY>"
        process = self.lab.start(1, *PYTHON, "-c", shell, *RUN, "perl", "-e", script, stdin=subprocess.PIPE,
                                 stdout=subprocess.PIPE)
        self.send(int(process.stdout.readline()))
        self.assertEqual(int(process.communicate("\n", timeout=LIMIT_S)[0]), signal.SIGTTIN)

    def test_what_can_have_no_checkpoint_stays(self) -> None:
        for setup, reason in (("syscall(9, 0, 4096, 3, 0x21, -1, 0);", "shared memory that checkpoints lack"),
                              ("syscall(160, 1, $limit = pack('QQ', 4096, 4096));", "ulimit -f")):
            process = self.lab.echo(1, job=PROTECT, setup=setup)
            self.assertIn(reason, self.home.omctl("migrate", process.pid, "node2", check=False).stderr)

    def need_networks(self) -> None:
        if support.run(*self.lab.on(2, "readlink", "/proc/self/ns/net")).stdout.strip() in (
                "", os.readlink("/proc/self/ns/net")):
            self.skipTest("needs a lab with network namespaces")

    def test_a_target_that_falls_silent_does_not_keep_it_frozen(self) -> None:
        self.need_networks()
        self.lab.stop_homed(2)
        with mock.patch.dict(os.environ, OMIG_FAULT="arrive-placed:stop"):
            self.lab.restart_homed(2)
        process = self.lab.echo(1, job=PROTECT, setup="$large = 'x' x 20e6;")
        move = self.lab.start(1, "omctl", "migrate", str(process.pid), "node2", stderr=subprocess.DEVNULL)
        wait_for("the host's stop", lambda: any(") T " in Path(f"/proc/{record.stem}/stat").read_text()
                                                for record in self.lab[2].dir.glob("hosts/*.json")))
        support.run(*self.lab.on(2, "ip", "link", "set", "eth0", "down"), check=True)
        self.assertNotEqual(move.wait(45), 0)  # A target that is only slow gets a minute.
        exchange(process)

    def test_a_silent_node_is_given_up_and_its_guest_ends(self) -> None:
        self.need_networks()
        self.home.omctl("set", "patience", "3600")
        protected, other = self.lab.echo(1, job=PROTECT), self.lab.echo(1)
        for process in (protected, other):
            self.send(process.pid)
            exchange(process)
        support.run(*self.lab.on(2, "ip", "link", "set", "eth0", "down"), check=True)
        wait_for("its return", lambda: self.home.metric("omig_guests_recovered_total"))
        exchange(protected)
        support.run(*self.lab.on(2, "ip", "link", "set", "eth0", "up"), check=True)
        wait_for("the guest's end", lambda: not self.lab[2].guest(protected.pid))
        self.send(protected.pid)
        for process in (protected, other):
            exchange(process)


class Scripts(InALab):
    """Each script prepares itself at home, and goes on when it has been moved."""
    # The child lives for as long as its parent.
    CHILD = "gate, opener = os.pipe()\nif os.fork() == 0: os.close(opener); os._exit(len(os.read(gate, 1)))"

    def start(self, setup: str, work: str) -> subprocess.Popen[str]:
        directory = self.enterContext(tempfile.TemporaryDirectory())
        script = f"import mmap, os\n{setup}\nprint(flush=True)\ninput()\n{work}\ninput()"
        process = self.lab.start(1, *RUN, *PYTHON, "-u", "-c", script, cwd=directory, stdin=subprocess.PIPE,
                                 stdout=subprocess.PIPE)
        process.stdout.readline()
        return process

    def answer_away(self, process: subprocess.Popen[str]) -> str:
        self.send(process.pid)
        print(file=process.stdin, flush=True)
        return process.stdout.readline().strip()

    def test_replicas_leave_it_protected(self) -> None:
        process = self.start("fd = os.open('table', os.O_RDWR | os.O_CREAT)\nos.write(fd, bytes(range(256)) * 16)\n"
                             f"table = mmap.mmap(fd, 0)\n{self.CHILD}", "print(sum(memoryview(table)))")
        self.assertEqual(self.answer_away(process), str(sum(range(256)) * 16))
        self.assertTrue(self.lab[2].guest(process.pid))

    def test_threads_that_could_undo_a_covered_read_come_home(self) -> None:
        process = self.start("import threading\nthreading.Thread(target=threading.Event().wait, daemon=True).start()\n"
                             "fd = os.open('table', os.O_RDWR | os.O_CREAT)\nos.write(fd, b'text')\n"
                             f"table = mmap.mmap(fd, 0)\n{self.CHILD}",
                             "print(open('table', 'rb', 0).readinto(table))")
        self.assertEqual(self.answer_away(process), "4")
        self.assertIn("share an offset", self.why(process.pid))

    def test_the_times_of_children_leave_it_protected(self) -> None:
        process = self.start(self.CHILD, "print(os.times().children_user)")
        child = int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
        for node in ("node2", "home"):
            self.send(child, node)
        self.assertEqual(self.answer_away(process), "0.0")
        self.assertTrue(self.lab[2].guest(process.pid))

    def test_a_disk_fills_at_the_same_write_as_at_home(self) -> None:
        self.need_mounts()
        small = self.enterContext(tempfile.TemporaryDirectory())
        support.run(*self.lab.on(1, "mount", "-t", "tmpfs", "-o", "size=260m", "tmpfs", small), check=True)
        process = self.start(f"fd = os.open('{small}/sparse', os.O_WRONLY | os.O_CREAT)",
                             "try:\n  for n in range(70_000): os.pwrite(fd, b'x', 4096 * n)\n"
                             "except OSError: pass\nprint(n)")
        self.assertEqual(int(self.answer_away(process)), (260 << 20) // 4096)


class WithTwin(InALab):
    """The same program runs natively and on node 2."""

    def start_both(self, *run: str) -> None:
        command = [*PYTHON, str(Path(__file__).with_name("large.py"))]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self.twin = self.enterContext(subprocess.Popen(command, text=True, **pipes))
        self.process = self.lab.start(1, *run, *command, **pipes)
        self.both("look")
        self.send(self.process.pid)

    def both(self, *orders: str) -> None:
        for order in orders:
            for process in (self.process, self.twin):
                print(order, file=process.stdin, flush=True)
            self.assertTrue(select.select([self.process.stdout], [], [], LIMIT_S)[0], f"no answer to {order}")
            self.assertEqual(self.process.stdout.readline(), self.twin.stdout.readline() or "an answer", order)


class SmallCgroup(WithTwin):
    """Only the program is in the cgroup, as under a batch system. It grows to about 160 MiB."""

    def confine(self, mib: int) -> None:
        lines = Path("/proc/self/cgroup").read_text().splitlines()
        names = dict(line.split(":", 2)[1:] for line in lines)
        is_v1 = "memory" in names
        parent = Path(f"/sys/fs/cgroup/memory{names['memory']}" if is_v1 else f"/sys/fs/cgroup{names.get('', '')}")
        group = parent / f"omig-test-{self.process.pid}"
        try:
            group.mkdir()
            self.addCleanup(wait_for, "its cgroup to empty", lambda: support.run("rmdir", group).returncode == 0)
            for name in ("limit_in_bytes", "memsw.limit_in_bytes") if is_v1 else ("max", "swap.max"):
                (group / f"memory.{name}").write_text("0" if name == "swap.max" else str(mib << 20))
        except OSError as error:
            self.skipTest(f"needs a cgroup that limits memory and swap: {error}")
        self.addCleanup(self.process.kill)
        (group / "cgroup.procs").write_text(str(self.process.pid))

    def test_checkpoints_do_not_exceed_it(self) -> None:
        self.start_both(*RUN)
        self.confine(200)
        self.both("grow", "grow", "change")
        self.send(self.process.pid, "home")
        self.both("change")

    def test_a_program_that_nearly_fills_it_recovers(self) -> None:
        self.start_both(*RUN)
        self.confine(185)
        self.both("grow", "grow")
        self.kill_hosts()
        self.both("change")

    def test_a_program_that_has_outgrown_it_is_not_sent_home(self) -> None:
        self.start_both("omctl", "run", "--")
        self.confine(100)
        self.both("grow", "grow")
        self.assertIn("MiB free", self.home.omctl("migrate", self.process.pid, "home", check=False).stderr)
        self.both("change")


class SmallHome(WithTwin):
    """Home says that it has 20 MB free."""
    nodes = 3

    def setUp(self) -> None:
        super().setUp()
        self.need_mounts()
        self.start_both(*RUN)
        meminfo = Path(self.lab.dir, "meminfo")
        meminfo.write_text("MemTotal: 1000000 kB\nMemAvailable: 20000 kB\n")
        self.at_home("mount", "--bind", str(meminfo), "/proc/meminfo")

    def at_home(self, *command: str) -> None:
        support.run("nsenter", "--mount", "--target", str(self.process.pid), *command, check=True)

    def mib_at_home(self) -> int:
        return int(Path(f"/proc/{self.process.pid}/status").read_text().split("RssAnon:")[1].split()[0]) >> 10

    def lose(self, node: int) -> None:
        self.kill_hosts(node)
        wait_for("its return", lambda: "its checkpoint is on disk" in self.why(self.process.pid))
        self.assertLess(self.mib_at_home(), 20)

    def test_it_continues_on_another_node(self) -> None:
        self.both("grow", "change", "grow", "change")
        self.lose(2)
        self.send(self.process.pid, "node3")
        self.lose(3)
        for process in (self.process, self.twin):
            process.send_signal(signal.SIGUSR1)
        for node in (2, 1):
            self.lab[node].omctl("set", "balance", "on")
        self.both("look", "change", "grow", "change")
        self.assertLess(self.mib_at_home(), 20)
        self.assertIn("MiB free", self.home.omctl("migrate", self.process.pid, "home", check=False).stderr)
        self.at_home("umount", "--lazy", "/proc/meminfo")
        self.both("fork", "change", "grow")

    def test_it_continues_at_home_once_there_is_room(self) -> None:
        self.both("grow", "change")
        self.send(self.process.pid, "node3")
        self.both("grow", "change")
        self.lose(3)
        self.at_home("umount", "--lazy", "/proc/meminfo")
        self.both("change", "grow", "fork")

    def test_it_waits_again_after_a_move_that_fails_and_can_be_ended(self) -> None:
        self.both("grow")
        self.lose(2)
        for node, point in ((1, "frozen"), (1, "before-divert"), (3, "arrive-restored"), (3, "arrive-committed")):
            for fault in (point, ""):
                self.lab.stop_homed(node)
                with mock.patch.dict(os.environ, OMIG_FAULT=fault):
                    self.lab.restart_homed(node)
                if fault:
                    self.home.omctl("migrate", self.process.pid, "node3", check=False)
            self.lose(3)
        self.send(self.process.pid)
        self.both("change")
        self.lose(2)
        self.process.terminate()
        self.assertEqual(self.process.wait(LIMIT_S), -signal.SIGTERM)

    def test_it_says_so_if_it_cannot_stay_protected(self) -> None:
        self.both("grow", "fork", "change")
        self.assertLess(self.mib_at_home(), 20)
        self.assertIn("is too large, and may be lost", self.process.communicate(timeout=LIMIT_S)[1])

    def test_it_says_so_if_there_is_no_disk(self) -> None:
        self.at_home("mount", "-t", "tmpfs", "none", "/var/tmp")
        self.both("grow", "change")
        self.assertIn("nor into /var/tmp", self.process.communicate(timeout=LIMIT_S)[1])


if __name__ == "__main__":
    support.main()
