# SPDX-License-Identifier: Apache-2.0
"""Constants, threads, new files and fetched contents, as test_cache.py tests names, reads and writes."""
import os
import resource
import shutil
import signal
import socket
import subprocess
import unittest
from pathlib import Path

from workers import Case, homed, until, waits_in


class Constants(Case):
    ALL = ("os.uname(), resource.getrlimit(resource.RLIMIT_CORE), os.getgroups(), os.getresuid(), os.getpgrp(), "
           "os.sched_getaffinity(0), os.umask(os.umask(0o27))")

    def test_they_are_answered_here(self):
        self.same(self.ALL)
        before = self.away.counts()["calls_local"]
        self.assertLess(self.away.calls_home_for(f"[({self.ALL}) for _ in range(100)] and None"), 250)
        self.assertGreater(self.away.counts()["calls_local"] - before, 300)

    @unittest.skipUnless(os.getuid() == 0, "needs root")
    def test_ids_that_went_to_one_variable_are_not_repeated(self):
        self.assertEqual(self.once("os.setresgid(100, 0, 0); other, saved = (ctypes.c_int * 1)(), (ctypes.c_int * 1)()",
                                   "ctypes.CDLL(None).getresgid(other, other, saved), os.getresgid()")[1],
                         "(0, (100, 0, 0))")

    def test_the_time_of_children_is_known_with_a_full_table(self):
        self.away.run("if os.fork() == 0:\n while time.process_time() < 0.1: pass\n os._exit(0)", "os.wait()",
                      "resource.setrlimit(resource.RLIMIT_NOFILE, (20, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))")
        self.assertEqual(self.away.run("while True: os.dup(0)", "sum(resource.getrusage(-1)[:2]) > 0.09"),
                         ["EMFILE", "True"])

    def test_ids_follow_a_map_that_another_process_writes(self):
        worker = self.worker()
        if worker.run("ctypes.CDLL(None).unshare(0x10000000)") != ["0"]:
            self.skipTest("needs user namespaces")
        worker.move("node2")
        self.assertNotEqual(worker.run("os.getresuid()"), ["(7, 7, 7)"])
        Path(f"/proc/{worker.pid}/uid_map").write_text(f"7 {os.geteuid()} 1")
        self.assertEqual(worker.run("os.getresuid()"), ["(7, 7, 7)"])

    def test_isatty_is_answered_here_as_old_and_new_c_libraries_ask_it(self):
        tcgets, tcgets2 = 0x5401, 0x802c542a
        self.once("libc = ctypes.CDLL(None); room = ctypes.create_string_buffer(64)")
        for command in (tcgets, tcgets2):
            ask = f"{{libc.ioctl(fd, {command}, room) for _ in range(100)}}"
            for opening in ("os.open('d/f', 0)", "os.pipe()[0]", "os.open('/dev/zero', 0)"):
                self.once(f"fd = {opening}", f"fcntl.ioctl(fd, {command}, room)", ask)
                self.assertLess(self.away.calls_home_for(ask), 50, (hex(command), opening))
            self.assertEqual(self.once("fd = os.openpty()[1]", ask)[1], "{0}")

    def test_only_a_terminal_has_a_foreground_group(self):
        self.once("libc = ctypes.CDLL(None, use_errno=True); group = (ctypes.c_int * 1)(os.getpgrp()); import socket")
        ask = "{(libc.ioctl(fd, command, group), ctypes.get_errno()) for command in (0x540f, 0x5410) * 50}"
        for opening in ("os.open('d/f', 0)", "os.pipe()[0]", "os.open('/dev/null', 0)", "socket.socket().detach()"):
            self.once(f"fd = {opening}", "os.isatty(fd)", ask)
            self.assertLess(self.away.calls_home_for(ask), 50, opening)
        self.once("fd = os.openpty()[0]", "os.isatty(fd)", "os.tcgetpgrp(fd)")

    def test_a_change_from_outside_is_seen_once_it_is_told(self):
        for limit in range(5000, 4990, -1):
            for worker in (self.native, self.away):
                resource.prlimit(worker.pid, resource.RLIMIT_RTTIME, (limit, limit))
            self.once(*["resource.getrlimit(resource.RLIMIT_RTTIME)"] * 2)

    def test_capabilities_are_repeated_until_they_change(self):
        self.once("libc = ctypes.CDLL(None); header = (ctypes.c_uint * 2)(0x20080522); sets = (ctypes.c_uint * 6)()")
        get = "libc.capget(header, sets), list(sets)"
        self.assertLess(self.away.calls_home_for(f"[({get}) for _ in range(100)] and None"), 20)
        self.once("sets[0] = 99", get, "sets[0] = 0", "libc.capset(header, sets)", get)

    def test_its_own_changes_are_seen(self):
        get = "resource.getrlimit(resource.RLIMIT_RTTIME)"
        self.once(get, get, "resource.setrlimit(resource.RLIMIT_RTTIME, (7, 9))", get, "os.getpgrp() == os.getpid()",
                  "os.setpgid(0, 0)", "os.getpgrp() == os.getpid()")
        create = "os.fstat(os.open(f'{os.getpid()}-%d', os.O_CREAT | os.O_RDWR)).st_mode"
        self.once("os.umask(0)", "os.umask(0o77)", create % 1, "os.umask(0o1002)", create % 2, "os.umask(0)")


class OddArguments(Case):
    def setUp(self):
        super().setUp()
        self.once("libc = ctypes.CDLL(None, use_errno=True)")

    def allow_descriptors(self, count):
        if resource.getrlimit(resource.RLIMIT_NOFILE)[1] < count:
            self.skipTest(f"ulimit -Hn is below {count}")
        self.once(f"resource.setrlimit(resource.RLIMIT_NOFILE, ({count}, {count}))")

    def test_select_ignores_what_lies_behind_its_sets(self):
        self.allow_descriptors(5000)
        self.once("bits = (ctypes.c_long * 80)(2, *[0] * 15, *[-1] * 64)")
        for node in "node2", "node1":
            self.away.move(node)
            steps = [f"libc.{name}(5000, None, bits, None, None, None)" for name in ("select", "pselect")]
            self.assertEqual(self.once(*steps, "list(bits), ctypes.get_errno()")[:2], ["1", "1"])

    def test_select_still_takes_large_sets_and_reports_closed_descriptors(self):
        self.allow_descriptors(5000)
        self.once("bits = (ctypes.c_long * 80)(); bits[70] = 1; os.dup2(1, 70 * 64)")
        select = "libc.select(5000, None, bits, None, (ctypes.c_long * 2)())"
        for node in "node2", "node1":
            self.away.move(node)
            self.assertEqual(self.once("bits[71] = 0", select, "bits[71] = 1", select)[1::2], ["1", "-1"])

    def test_the_deputys_descriptors_do_not_exist(self):
        self.allow_descriptors(5000)
        self.same(*(step % fd for fd in range(4000, 4004) for step in ("os.fstat(%d)", "fcntl.fcntl(%d, 1)")))

    def test_no_thread_has_a_negative_id(self):
        self.once("libc.tgkill(os.getpid(), -1, 0), ctypes.get_errno()")


class Threads(Case):
    def setUp(self):
        super().setUp()
        self.once("import threading; libc = ctypes.CDLL(None)",
                  "def run(work):\n got = []; t = threading.Thread(target=lambda: got.append(work()))\n"
                  " t.start(); t.join()\n return got[0]",
                  "def tasks():\n return len(os.listdir('/proc/self/task'))",
                  "def await_alone():\n while tasks() > 1: pass")

    def test_creating_and_joining_does_not_wait_for_home(self):
        self.assertLess(waits_in(self.away, "for _ in range(200): run(int)", call="clone"), 100)

    def test_each_has_an_id_of_its_own(self):
        self.once("def task():\n with open(f'part-{threading.get_native_id()}', 'x'): return 1",
                  "sum(run(task) for _ in range(20))", "len({run(threading.get_native_id) for _ in range(200)})")

    def test_names_new_files_and_pauses_add_no_wait_for_a_deputy(self):
        """rustc has such a thread for each unit of code."""
        loop = "for _ in range(30): run(lambda: libc.prctl(15, b'task')); time.sleep(0.04); open('out', 'w').close()"
        self.assertLess(waits_in(self.away, loop, call="clone"), 30)

    def test_a_thread_never_has_the_name_of_an_earlier_one(self):
        self.once("def task():\n old = open('/proc/thread-self/comm').read()\n"
                  " libc.prctl(15, b'one'); libc.prctl(15, b'two')\n return old", "{run(task) for _ in range(50)}")

    def test_a_name_written_to_proc_is_inherited(self):
        self.once("go = threading.Event(); t = threading.Thread(target=go.wait); t.start()",
                  "with open('/proc/self/comm', 'w') as f: f.write('renamed')",
                  "go.set(); t.join(); time.sleep(0.003)", "run(lambda: open('/proc/thread-self/comm').read())")

    def test_a_thread_has_the_present_affinity_and_limits(self):
        self.once("state = lambda: (os.sched_getaffinity(0), resource.getrlimit(resource.RLIMIT_CORE))", "state()",
                  "run(state)", "os.sched_setaffinity(0, [min(state()[0])])", "run(state)", "state()",
                  "run(lambda: resource.setrlimit(resource.RLIMIT_CORE, (0, 0)))", "run(state)")

    @unittest.skipIf(len(os.sched_getaffinity(0)) < 2, "needs two CPUs")
    def test_threads_come_to_inherit_an_affinity_that_another_process_has_set(self):
        self.away.send("end = time.monotonic() + 20; cpus = lambda: len(os.sched_getaffinity(0))",
                       "for _ in range(40): run(int)", "open('begun', 'w').close()",
                       "while run(cpus) != 1 and time.monotonic() < end: pass", "time.monotonic() < end")
        until(Path("begun").exists)
        os.sched_setaffinity(self.away.pid, [min(os.sched_getaffinity(0))])
        self.assertEqual(self.away.receive()[-1], "True")

    def test_a_failing_exec_keeps_another_threads_signal_action(self):
        self.once("done = []; none = (ctypes.c_char_p * 1)()",
                  "def fail():\n while not done: libc.execv(b'd/f', none)",
                  "def is_kept(ignores):\n libc.signal(signal.SIGCHLD, ignores)\n"
                  " return (libc.waitpid(os.fork() or os._exit(0), None, 0) < 0) == ignores",
                  "t = threading.Thread(target=fail); t.start()", "all(is_kept(n % 2) for n in range(150))",
                  "done.append(1); t.join()")

    def test_an_ended_thread_cannot_be_found(self):
        for _ in range(20):
            self.once("tid = run(threading.get_native_id)", "await_alone()", "os.sched_getaffinity(tid)",
                      "os.path.exists(f'/proc/self/task/{tid}')")

    def test_its_deputy_ends_without_a_further_call(self):
        before = len(os.listdir(f"/proc/{self.away.pid}/task"))
        self.away.send("run(int)", "os.write(1, b'[]\\n')", "run(int)", "while True: pass")
        self.away.receive()
        until(lambda: len(os.listdir(f"/proc/{self.away.pid}/task")) == before)

    def test_a_thread_inherits_from_its_creator_alone(self):
        state = "run(lambda: (os.nice(0), open('/proc/thread-self/comm').read()))"
        self.once("run(lambda: os.nice(3))", state, "run(lambda: libc.prctl(15, b'other'))", state, "run(int)",
                  "os.nice(2)", state, "run(int)", "libc.prctl(15, b'new')", state)

    def test_a_name_given_by_another_thread_ends_with_its_thread(self):
        named = ("go = threading.Event(); t = threading.Thread(target=go.wait); t.start()\n"
                 "with open(f'/proc/self/task/{t.native_id}/comm', 'w') as f: f.write('named')\n"
                 "go.set(); t.join()")
        self.once(named, "run(lambda: open('/proc/thread-self/comm').read())")

    def test_a_thread_finds_what_its_creator_has_closed(self):
        self.once("f = os.open('d/f', 0)", "os.close(f)")
        for _ in range(20):
            self.once("f = os.open('d/f', 0)", "run(lambda: os.read(f, 2))", "os.close(f)", "run(lambda: os.dup(0))")

    def test_between_moves_forks_and_an_exec(self):
        self.away.send("n = 0\nwhile not os.path.exists('stop'): n += sum(run(lambda: 1) for _ in range(9)) - 9", "n")
        for node in ("node3", "home", "node2", "node3", "node2"):
            until(lambda: homed({"op": "migrate", "pid": self.away.pid, "to": node})["ok"])
        Path("stop").touch()
        self.assertEqual(self.away.receive()[1], "0")
        self.once("run(int)", "pid = os.fork()\nif not pid: os._exit(run(lambda: 5))", "os.waitpid(pid, 0)[1]")
        self.away.send("run(int)", "os.execv('/bin/sh', ['sh', '-c', 'exit 7'])")
        self.assertEqual(self.away.process.wait(), 7)


class NewFiles(Case):
    MAKE = ("def make(name, text=b'text', close=True):\n"
            " f = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600); os.write(f, text); os.utime(f, (1, 2))\n"
            " os.fchown(f, os.getuid(), -1); os.fchmod(f, 0o751)\n"
            " return os.close(f) if close else f")

    def setUp(self):
        super().setUp()
        if shutil.disk_usage(".").free < 1 << 30:
            self.skipTest("calls are posted only where there is room")
        self.once(self.MAKE, "os.mkdir(str(os.getpid())); os.chdir(str(os.getpid()))")

    def assert_made(self, path):
        status = path.stat()
        self.assertEqual((path.read_text(), status.st_mode & 0o777, status.st_mtime), ("text", 0o751, 2))

    def test_a_small_file_waits_only_for_its_open_and_its_close(self):
        self.assertLess(self.away.calls_home_for("[make(str(i)) for i in range(50)]"), 125)
        for i in range(50):
            self.assert_made(self.root / str(self.away.pid) / str(i))

    def test_the_guest_finds_what_it_has_done(self):
        for i in range(30):
            look = [f"os.access('{i}', os.X_OK)", f"stat('{i}')[4:6]", f"cat('{i}')", "len(os.listdir())"][i % 4]
            self.once(look, f"make('{i}')", look, f"make('{i}')")
        self.once("f = make('open', close=False)", "os.write(f, b'more')", "os.close(f)", "os.close(f)", "cat('open')")

    def test_what_can_fail_does_so_at_once(self):
        self.once("f = make('x', close=False)", "os.read(f, 1)", "os.close(f)", "f = make('y', close=False)",
                  "ctypes.CDLL(None).futimens(f, (ctypes.c_long * 4)(0, -5, 0, 0))", "os.fchown(f, 54321, -1)",
                  "resource.setrlimit(resource.RLIMIT_FSIZE, (2, 2))", "make('z')", "stat('z')[4]")

    def test_a_script_can_be_executed_at_once(self):
        self.once("make('script', b'#!/bin/sh\\nexit 3')", "os.system('./script')")

    def test_before_a_crash_and_a_stop(self):
        for name, end in enumerate(["ctypes.string_at(0)", "os.kill(os.getpid(), signal.SIGSTOP)"]):
            worker = self.worker()
            worker.move("node2")
            worker.send(self.MAKE, f"make('{name}')", end)
            os.waitid(os.P_PID, worker.pid, os.WEXITED | os.WSTOPPED | os.WNOWAIT)
            self.assert_made(Path(str(name)))


def sent_bytes():
    row = next(line for line in Path("/proc/net/dev").read_text().splitlines() if "eth0:" in line)
    return int(row.split(":")[1].split()[8])


class Contents(Case):
    """All nodes of a lab have the same /usr."""
    HEADERS = "/usr/include/linux"
    READ_ALL = f"[cat(f'{HEADERS}/{{name}}') for name in sorted(os.listdir({HEADERS!r})) if name.endswith('.h')]"

    def test_bytes_that_the_node_has_are_not_sent(self):
        if "eth0" not in dict(map(reversed, socket.if_nameindex())):
            self.skipTest("the nodes have no network interfaces of their own")
        size = sum(path.stat().st_size for path in Path(self.HEADERS).glob("*.h"))
        before = sent_bytes()
        self.once(self.READ_ALL)
        self.assertLess(sent_bytes() - before, size / 4)

    def test_another_node_gets_what_the_program_asked_for_last_time(self):
        step = self.READ_ALL.replace(self.HEADERS, self.HEADERS + "/netfilter")
        self.once(step)
        self.away.move("node3")
        self.assertLess(self.away.calls_home_for(step), len(list(Path(self.HEADERS, "netfilter").glob("*.h"))) / 3)
        self.once(step)

    def test_a_running_guest_gets_what_its_sibling_has_asked_for_since(self):
        one_per_folder = {path.parent: str(path) for path in Path("/usr/include/c++").rglob("*.h*")}
        step = f"[cat(path) for path in {list(one_per_folder.values())}]"
        sibling = self.worker()
        sibling.move("node3")
        sibling.run("stat('d/f')")
        first = self.away.calls_home_for(step)
        self.assertLess(sibling.calls_home_for(step), first / 2)
        self.assertEqual(sibling.run(step), self.native.run(step))


class KnownPrograms(unittest.TestCase):
    def test_one_that_has_computed_before_begins_its_main_on_a_free_node(self):
        """The program's first act is to stop, and the process is looked at while it stands still."""
        for node in ("node1", "node2", "node3"):
            self.assertTrue(homed({"op": "set", "balance": True}, node)["ok"])
        for _ in range(2 * os.cpu_count()):
            busy = subprocess.Popen([os.environ["OMCTL"], "run", "--home", "--", "sh", "-c", "while :; do :; done"])
            self.addCleanup(busy.wait)
            self.addCleanup(busy.kill)
        nodes = []
        while len(nodes) < 12 and set(nodes) <= {"node1"}:
            with subprocess.Popen(["perl", "-e", "kill STOP => $$; $x++ for 1 .. 8e6"]) as process:
                os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOWAIT)
                nodes.append(homed({"op": "where", "pid": process.pid})["node"])
                process.send_signal(signal.SIGCONT)
        self.assertEqual(nodes[0], "node1")
        self.assertNotEqual(nodes[-1], "node1")


class LostLink(Case):
    def cut(self):
        """Resets all connections of node 1, which are those of the deputy and of the file server."""
        subprocess.run(["ss", "-K", "-t", "state", "established"], stdout=subprocess.DEVNULL, check=True)

    def test_a_change_meanwhile_is_seen_and_posted_writes_arrive_once(self):
        if "eth0" not in dict(map(reversed, socket.if_nameindex())) or os.getuid() != 0:
            self.skipTest("node 1 has no network namespace of its own")
        steps = ["stat('d/f')", "cat('d/f')", "sorted(os.listdir('d'))"]
        self.same(*steps)
        self.away.send("out = os.open('out', os.O_WRONLY | os.O_CREAT)", "go = [1]; i = 0",
                       "signal.signal(signal.SIGUSR1, lambda *_: go.pop())", "os.write(1, b'[]\\n')",
                       "while go: os.write(out, b'%d\\n' % i); i += 1", "i")
        self.away.receive()
        for _ in range(3):
            size = os.path.getsize("out")
            until(lambda: os.path.getsize("out") > size)
            self.cut()
        Path("d/f").write_text("second, and longer")
        Path("d/new").touch()
        os.kill(self.away.pid, signal.SIGUSR1)
        count = int(self.away.receive()[-1])
        self.assertEqual(Path("out").read_text(), "".join(f"{i}\n" for i in range(count)))
        self.same(*steps)


if __name__ == "__main__":
    unittest.main()
