# SPDX-License-Identifier: Apache-2.0
"""Cases in which a cache easily loses data, hangs or shows an old state. Most are fixed scripts of the model test."""
import os
import select
import shutil
import signal
import subprocess
import sys
import unittest
from pathlib import Path

from model.worlds import Move, can_mount, first_difference
from servers import common_directory
from workers import Case, Worker, until, waits_in

TAKE = """def take(fd, most=600):
    for count in range(most):
        if not os.read(fd, 1): return count
        end = time.monotonic() + 0.0005
        while time.monotonic() < end: pass
    return most"""


class Scripted(unittest.TestCase):
    def as_natively(self, *steps: str | Move, file_system: str = "plain") -> None:
        if not can_mount(file_system):
            self.skipTest(f"cannot mount {file_system}")
        if difference := first_difference(list(steps), file_system):
            self.fail("\n" + difference.report(list(steps)))


def at_home(step: str) -> str:
    return f"on('home', {step!r})"


class Descriptors(Scripted):
    def test_a_duplicate_shares_the_offset_however_many_files_are_open(self) -> None:
        self.as_natively(*(step for count in (0, 61, 62, 63, 64, 300) for step in (
            "open_as('a', 't/f')", f"crowd({count}, 't/f')", "read('a', 3)", "dup('a', 'b')", "read('b', 3)",
            "read('a', 3)", "close('a')", "close('b')", "crowd(0, '')")))

    def test_a_duplicate_shares_the_status_flags(self) -> None:
        self.as_natively(*(step for path in ("'t/f'", "OLD") for step in (
            f"open_as('a', {path})", "dup('a', 'b')", "os.set_blocking(fd('a'), False)", "flags('b')",
            "fcntl.fcntl(fd('b'), fcntl.F_SETFL, os.O_APPEND)", "flags('a')")))

    def test_the_flags_of_an_open_are_kept(self) -> None:
        opens = [("'t/d'", "DIRECTORY NONBLOCK"), ("os.path.dirname(OLD)", "DIRECTORY"), ("'t/f'", "NOFOLLOW"),
                 ("OLD", "NOFOLLOW NOCTTY CLOEXEC")]
        self.as_natively(*(f"open_as('a', {path}, {flags!r}), flags('a')" for path, flags in opens * 2))

    def test_a_lock_ends_with_the_last_duplicate(self) -> None:
        cases = [("'t/f'", "flock"), ("'t/f'", "ofd"), ("OLD", "ofd")]
        self.as_natively(*(step for path, family in cases for step in (
            *[f"cat({path})"] * 3, f"open_as('a', {path})", "dup('a', 'b')", f"lock('a', {family!r}, 'SH')",
            "close('a')", at_home(f"locks_on({path})"), "close('b')", at_home(f"locks_on({path})"))))

    def test_a_record_lock_ends_with_any_close_of_its_file(self) -> None:
        self.as_natively(*(step for path in ("OLD", "'t/f'") * 3 for step in (
            *[f"cat({path})"] * 3, f"open_as('a', {path})", "lock('a', 'record', 'SH')", at_home(f"locks_on({path})"),
            "cat(contextlib.__file__)", f"cat({path})", at_home(f"locks_on({path})"), "close('a')")))

    def empty_while_reading(self, file_system: str) -> None:
        events = {"full0": "None", "full1": "end('child')", "full2": Move("node3")}
        self.as_natively(*(step for name, event in events.items()
                           for step in (f"delete_some({name!r})", event, f"delete_rest({name!r})")),
                         file_system=file_system)

    def test_a_directory_is_emptied_while_it_is_read(self) -> None:
        self.empty_while_reading("plain")

    def test_a_directory_on_overlayfs_is_emptied_while_it_is_read(self) -> None:
        self.empty_while_reading("overlay")

    def test_a_directory_on_ramfs_is_emptied_while_it_is_read(self) -> None:
        self.empty_while_reading("ramfs")


class HeldBackCalls(Case):
    """Home makes these calls later than the guest, or in another way."""

    def test_a_second_open_keeps_a_record_lock(self) -> None:
        Path("other").write_text("other")
        self.same("cat('d/f'), cat('other')")
        self.away.run("fcntl.lockf(os.open('d/f', os.O_RDONLY), fcntl.LOCK_SH)",
                      "os.close([os.open(each, os.O_RDONLY) for each in ['other', 'd/f'] * 20][0])")
        self.assertEqual(self.native.run("fcntl.lockf(os.open('d/f', os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)"),
                         ["EAGAIN"])

    def test_a_lock_ends_with_its_mapping_although_another_open_file_keeps_the_copy(self) -> None:
        self.away.run("libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.c_void_p",
                      "def map_(fd): return ctypes.c_void_p(libc.mmap(None, 1, 1, mmap.MAP_PRIVATE, fd, 0))",
                      "other, fd = [os.open('d/f', os.O_RDONLY) for _ in 'ab']; libc.munmap(map_(other), 1)",
                      "fcntl.flock(fd, fcntl.LOCK_EX); at = map_(fd); os.close(fd); libc.munmap(at, 1)")
        self.assertEqual(self.away.run("fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)"), ["None"])

    def test_a_locked_file_is_opened_and_duplicated_only_at_home(self) -> None:
        """A posted call may meet the socket of a new thread's deputy, and then closes a temporary descriptor."""
        self.same("cat('d/f')")
        self.away.run("fd = os.open('d/f', os.O_RDONLY); fcntl.lockf(fd, fcntl.LOCK_SH)")
        for call, step in ("openat", "os.open('d/f', 0)"), ("fcntl", "os.dup(fd)"), ("dup2", "os.dup2(fd, 50)"):
            self.assertGreaterEqual(waits_in(self.away, step, call=call), 1, step)

    def test_the_bytes_of_a_replaced_file_never_reach_the_next_owner_of_its_number(self) -> None:
        Path("out").touch()
        self.native.send("while True: open('new', 'w').write('x' * 200_000); os.rename('new', 'd/f'); time.sleep(0.01)")
        Path("other").touch()
        self.away.run("import random, threading",
                      "def sync():\n while True: fd = os.open('other', os.O_RDONLY); os.fdatasync(fd); os.close(fd)",
                      "def use(path, flags, seconds): fd = os.open(path, flags); time.sleep(seconds); os.close(fd)",
                      "threading.Thread(target=sync).start()",
                      "for _ in range(300): use('d/f', 0, random.random() * 0.004), use('out', os.O_WRONLY, 0.003)")
        self.assertEqual(Path("out").stat().st_size, 0)

    def test_a_replaced_file_is_whole_under_a_limit_of_size(self) -> None:
        self.native.send("while True: open('new', 'w').write('x' * 200_000); os.rename('new', 'd/f'); time.sleep(0.03)")
        until(lambda: Path("d/f").stat().st_size == 200_000)
        self.away.run("cat('d/f'); resource.setrlimit(resource.RLIMIT_FSIZE, (65536, 65536))",
                      "def size():\n fd, end = os.open('d/f', os.O_RDONLY), time.monotonic() + 0.012\n"
                      " while time.monotonic() < end: pass\n"
                      " fcntl.flock(fd, fcntl.LOCK_UN); size = os.fstat(fd).st_size; os.close(fd); return size")
        self.assertEqual(self.away.run("{size() for _ in range(60)}"), ["{200000}"])

    def test_a_directory_is_listed_again_after_a_fork(self) -> None:
        disk = common_directory(self, "/var/tmp")
        (disk / "entry").touch()
        self.same(f"fd = os.open({str(disk)!r}, os.O_RDONLY | os.O_DIRECTORY)",
                  "def entries(): return ctypes.CDLL(None).syscall(217, fd, ctypes.create_string_buffer(999), 999)",
                  "entries(), os.waitpid(os.fork() or os._exit(0), 0)[1], entries(), os.lseek(fd, 0, 0), entries()")

    def test_a_replaced_file_keeps_its_bytes_for_calls_that_do_not_name_its_descriptor(self) -> None:
        """The guest computes while its open is on the way, and a replacement meets some of them."""
        self.native.send("while True: open('new', 'w').write('text'); os.rename('new', 'd/f'); time.sleep(0.03)")
        self.away.run("def opened():\n fd, end = os.open('d/f', os.O_RDONLY), time.monotonic() + 0.012\n"
                      " while time.monotonic() < end: pass\n return fd",
                      "def marked(fd): return ctypes.CDLL(None).syscall(436, fd, fd, 4) or fd")
        for read in "open(f'/dev/fd/{opened()}').read()", "os.read(marked(opened()), 9)":
            self.assertEqual(self.away.run(f"all({read} for _ in range(30))"), ["True"])

    def test_a_parent_may_go_on_reading_when_another_child_ends(self) -> None:
        Path("input").write_bytes(bytes(600))
        Path("reader.py").write_text("import os, time\n"
                                     "for count in range(600):\n"
                                     " if count == 30: os.close(os.open('gate', os.O_WRONLY))\n"
                                     " if not os.read(0, 1): break\n"
                                     " end = time.monotonic() + 0.001\n"
                                     " while time.monotonic() < end: pass\n"
                                     "os.write(1, b'%d ' % count)")  # print() may write twice, around wc's line.
        os.mkfifo("gate")
        script = ('exec 3<input; "$OMCTL" run -n node2 --lock -- python3 -S reader.py <&3 3<&- &'
                  " cat gate 3<&-; cat <&3 | wc -c; wait")
        counts = subprocess.run(["bash", "-c", script], check=True, stdout=subprocess.PIPE).stdout.split()
        self.assertEqual(sum(map(int, counts)), 600)

    def assert_two_readers_share(self, launcher: str, script: str) -> None:
        """`reader away` moves and joins the cache. The other begins when that has read some records."""
        Path("input").write_bytes(bytes(600))
        Path("reader").write_text(f"""#!{sys.executable} -S
import os, sys, time
if sys.argv[1] == 'away': os.execlp(os.environ['OMCTL'], *'omctl run -n node2 --lock -- ./reader moved'.split())
{TAKE}
count = take(0, 30) if sys.argv[1] == 'moved' else 0
os.close(os.open('gate', os.O_WRONLY if count else os.O_RDONLY))
os.write(1, b'%d ' % (count + take(0)))
""")
        Path("reader").chmod(0o755)
        Path("launcher.py").write_text(f"import os, subprocess, time\n{launcher}")
        os.mkfifo("gate")
        counts = subprocess.run(["bash", "-c", script], check=True, stdout=subprocess.PIPE).stdout.split()
        self.assertEqual(sum(map(int, counts)), 600)

    def test_an_uncle_shares_the_offset_although_both_parents_have_closed_their_copies(self) -> None:
        self.assert_two_readers_share(
            "child = subprocess.Popen(['./reader', 'away']); os.close(0); child.wait()",
            "exec 3<input; ./reader home <&3 & python3 launcher.py <&3 3<&- & exec 3<&-; wait")

    def test_an_ancestor_goes_on_reading_when_a_launcher_leaves_its_child_behind(self) -> None:
        self.assert_two_readers_share(
            "subprocess.Popen(['./reader', 'away']); os.close(0); open('gate').close()",
            "exec <input; python3 launcher.py; cat | wc -c; true")

    def test_a_child_does_not_wait_for_later_writes_of_a_parent_that_is_stopped(self) -> None:
        """The child computes until the parent has been stopped, and only then makes its first call."""
        # The child must not be asked for the interpreter's lock by a thread that it lacks.
        self.away.run("import sys, threading; sys.setswitchinterval(1000)",
                      "log = os.open('log', os.O_WRONLY | os.O_CREAT)",
                      "def write():\n while True: os.write(log, bytes(100)); sum(range(20_000))",
                      "threading.Thread(target=write, daemon=True).start()", "libc = ctypes.PyDLL(None)")
        self.away.run("end = time.monotonic() + 2\nif libc.fork() == 0:\n while time.monotonic() < end: pass\n"
                      " libc.mkdir(b'done', 0o700); libc._exit(0)")
        os.kill(self.away.pid, signal.SIGSTOP)
        self.addCleanup(os.kill, self.away.pid, signal.SIGCONT)
        until(Path("done").exists)

    def assert_records_are_shared(self, *handing_over: str) -> None:
        """The other reader waits for a byte in `gate`, and writes the number of its records to `counts`."""
        Path("input").write_bytes(bytes(600))
        self.away.run("import socket; gate, counts, ready = os.pipe(), os.pipe(), os.pipe()", TAKE, *handing_over)
        self.assertEqual(self.away.run("mine = take(f, 40); os.write(gate[1], b'.'); mine += take(f)",
                                       "mine + int(os.read(counts[0], 9))", "os.wait()[1]")[1:], ["600", "0"])

    def test_a_grandchild_shares_the_offset_although_its_parent_does_not(self) -> None:
        self.assert_records_are_shared(
            "f = os.open('input', os.O_RDONLY)",
            "if os.fork() == 0:\n"
            " if os.fork() == 0: os.read(gate[0], 1); os.write(counts[1], b'%d' % take(f)); os._exit(0)\n"
            " os.close(f); os.write(ready[1], b'.'); os.wait(); os._exit(0)", "os.read(ready[0], 1)")

    def test_a_descriptor_that_waits_in_a_socket_shares_the_offset(self) -> None:
        self.assert_records_are_shared(
            "ours, theirs = socket.socketpair()",
            "if os.fork() == 0:\n"
            " os.read(gate[0], 1); os.write(counts[1], b'%d' % take(socket.recv_fds(theirs, 1, 1)[1][0])); os._exit(0)",
            "f = os.open('input', os.O_RDONLY); socket.send_fds(ours, [b'.'], [f])")

    def test_a_change_of_owner_waits_for_home_after_a_fork(self) -> None:
        self.away.run("f = os.open('new', os.O_WRONLY | os.O_CREAT | os.O_EXCL); os.write(f, b'.')",
                      "if os.fork() == 0: os._exit(0)", "os.wait(); [os.lseek(f, 1, 0) for _ in range(40)]")
        self.assertEqual(waits_in(self.away, "os.fchown(f, 0, 0)", call="fchown", reason="execution at home"), 1)

    def test_a_pipe_with_spliced_pieces_is_full_as_soon(self) -> None:
        self.once("source, sink = os.pipe(); fd = os.open('d/f', os.O_RDONLY)",
                  "[os.sendfile(sink, fd, 0, 1) for _ in range(14)], [os.write(sink, b'x') for _ in range(8)],"
                  " os.write(sink, bytes(4096)), fcntl.fcntl(sink, fcntl.F_SETFL, os.O_NONBLOCK),"
                  " os.write(sink, bytes(4096))", "fcntl.fcntl(sink, fcntl.F_GETPIPE_SZ)")

    def test_a_directory_may_move_while_the_guest_goes_up_from_it(self) -> None:
        os.mkdir("other")
        self.away.run("below = os.open('d/e', os.O_RDONLY)",
                      "def is_above():\n os.fchdir(below); os.stat('.'); os.chdir('..')\n"
                      " return os.getcwd() == os.readlink('/proc/self/cwd')")
        self.native.send("for a, b in [('d', 'other'), ('other', 'd')] * 10**4:\n"
                         " os.rename(f'{a}/e', f'{b}/e'); time.sleep(0.037)")
        self.assertEqual(self.away.run("all(is_above() for _ in range(60))"), ["True"])


class BesideThreads(Case):
    """One call takes several steps at home, and another thread uses its descriptor meanwhile."""

    def setUp(self) -> None:
        super().setUp()
        self.away.run("import hashlib, threading; is_over = False",
                      "def repeat(work):\n while not is_over: work()",
                      "def beside(work): threading.Thread(target=repeat, args=[work], daemon=True).start()")

    def crossed(self, call: str) -> list[str]:
        source = Path(__file__).resolve().with_name("crossed_calls.c")
        subprocess.run(["gcc", "-shared", "-fPIC", "-pthread", source, "-o", "crossed.so"], check=True)
        return self.away.run(f"ctypes.CDLL('./crossed.so').{call}")

    def test_a_child_has_the_descriptor_that_its_memory_names(self) -> None:
        self.assertEqual(self.crossed("count_children_without_the_log(30)"), ["0"])

    def test_two_threads_replace_one_descriptor(self) -> None:
        self.assertEqual(self.crossed("count_split_writes(300)"), ["0"])

    def test_a_seek_to_the_end_never_goes_back_over_a_write(self) -> None:
        self.away.run("fd = os.open('log', os.O_RDWR | os.O_CREAT)",
                      "def add(pause):\n"
                      " for _ in range(300): os.lseek(fd, 0, os.SEEK_END), os.write(fd, b'.'), pause()",
                      "def spin():\n for _ in range(300): hashlib.sha256(bytes(2048))",
                      "other = threading.Thread(target=add, args=[os.getppid]); other.start()",
                      "add(spin), other.join(), os.close(fd)")
        self.assertEqual(Path("log").stat().st_size, 600)

    def test_a_large_write_stays_in_its_file(self) -> None:
        self.away.run("fd, new = [os.open(each, os.O_WRONLY | os.O_CREAT) for each in ('old', 'new')]",
                      "writer = threading.Thread(target=os.write, args=[fd, bytes(100 << 20)]); writer.start()",
                      "while os.stat('old').st_size == 0: pass", "os.dup2(new, fd), writer.join()")
        self.assertEqual([Path(each).stat().st_size for each in ("old", "new")], [100 << 20, 0])

    def test_no_file_gets_the_bytes_of_another_that_takes_turns_at_its_second_number(self) -> None:
        self.away.run("a, b = [os.open(each, os.O_RDWR | os.O_CREAT) for each in 'ab']",
                      "os.write(a, b'a' * 65536), os.write(b, b'b' * 70_000); shared = os.dup(a)",
                      "beside(lambda: [(os.dup2(each, shared), hashlib.sha256(bytes(99_999))) for each in (a, b)])",
                      "def turn():\n os.getppid(), [os.pread(shared, 1, at) for at in range(6)]\n"
                      " return os.pread(a, 1, 6) + os.pread(b, 1, 6), os.fstat(a).st_size")
        self.assertEqual(self.away.run("{turn() for _ in range(500)}", "is_over = True")[0], "{(b'ab', 65536)}")

    def test_a_lock_ends_with_the_last_mapping_of_its_open_file(self) -> None:
        self.away.run("libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.c_void_p; beside(libc.getppid)",
                      "def turn():\n fd, rival = [os.open('d/f', os.O_RDWR) for _ in 'ab']\n"
                      " fcntl.flock(fd, fcntl.LOCK_EX)\n"
                      " at = libc.mmap(None, 1, 1, mmap.MAP_PRIVATE, fd, 0); os.close(fd)\n"
                      " libc.munmap(ctypes.c_void_p(at), 1); hashlib.sha256(bytes(os.urandom(1)[0] * 4096))\n"
                      " fcntl.flock(rival, fcntl.LOCK_EX | fcntl.LOCK_NB); os.close(rival)")
        self.assertEqual(self.away.run("for _ in range(100): turn()", "is_over = True"), ["None", "None"])

    def test_no_list_of_descriptors_has_the_link_of_a_thread_that_has_ended(self) -> None:
        self.away.run("def burst():\n all = [threading.Thread(target=time.sleep, args=[0.002]) for _ in range(8)]\n"
                      " for step in 'start', 'join': [getattr(each, step)() for each in all]", "beside(burst)")
        self.assertEqual(self.away.run("max(max(map(int, os.listdir('/proc/self/fd'))) for _ in range(60)) < 100",
                                       "is_over = True")[0], "True")


class Order(Scripted):
    def test_whoever_sees_the_marker_finds_the_last_line(self) -> None:
        self.as_natively(*["race('home', 'main', 'append/read', 'create/exists', 15, reopens='on change')"] * 4)

    def test_a_thread_finds_what_another_has_written(self) -> None:
        self.as_natively(*["race('thread1', 'main', 'write/tail', 'memory/memory', 0.5, reopens='always')"] * 6)

    def test_a_write_by_aio_is_seen(self) -> None:
        grow = [at_home("aio_append(fd('a'), b'more')"), "stat('t/f')", "cat('t/f')"]
        self.as_natively(at_home("open_as('a', 't/f', 'WRONLY')"), "stat('t/f')", *grow * 3)

    def test_a_fifo_whose_reader_reopens_it_loses_nothing(self) -> None:
        self.as_natively(*["stream(reader='home', reopens=True)"] * 3)


class OtherWaysToLearn(Case):
    def test_a_continued_guest_finds_what_was_written_before_although_a_signalfd_takes_the_signal(self) -> None:
        with open("log", "wb", buffering=0) as log:
            self.away.run("fd = os.open('log', os.O_RDONLY)",
                          "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCONT])",
                          "ctypes.CDLL(None).signalfd(-1, (ctypes.c_ulong * 16)(1 << signal.SIGCONT - 1), 0)")
            for size in range(1, 6):
                self.away.send("os.fstat(fd), signal.raise_signal(signal.SIGSTOP), (after := os.fstat(fd))",
                               "after.st_size")
                os.waitpid(self.away.pid, os.WUNTRACED)
                log.write(b".")
                os.kill(self.away.pid, signal.SIGCONT)
                self.assertEqual(self.away.receive()[1], str(size))

    def test_a_title_comes_behind_earlier_writes(self) -> None:
        self.away.run("import hashlib; title = int(open('/proc/self/stat').read().split()[47])",
                      "fd = os.open('log', os.O_WRONLY | os.O_CREAT)")
        self.away.send("for n in range(1, 99_999):\n os.write(fd, bytes(4096)); ctypes.memmove(title, b'%06d' % n, 6)\n"
                       " for _ in range(100): hashlib.sha256(bytes(20_000))")
        titles = set()

        def has_seen_enough() -> bool:
            if (title := Path(f"/proc/{self.away.pid}/cmdline").read_bytes()[:6]).isdigit():
                self.assertGreaterEqual(Path("log").stat().st_size, 4096 * int(title))
                titles.add(title)
            return len(titles) >= 5
        until(has_seen_enough)


class FullPipe(Case):
    """Another process fills a pipe while a guest's lines are on their way to it."""
    ROUNDS = 8

    def flood_between_lines(self, *preparation: str) -> Worker:
        """Returns the guest once the pipe is full."""
        ends = os.pipe()
        for number in ends:
            self.addCleanup(os.close, number)
        guest, flooder = self.worker(pass_fds=ends), self.worker(pass_fds=ends)
        # On one CPU, the other writer often runs as soon as there is room.
        for worker in (guest, flooder):
            worker.run(f"r, w = {ends}", "os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])")
        guest.move("node2")
        guest.run("go = True", *preparation)
        guest.send("while go: os.write(w, b'line'); sum(range(5000))")
        flooder.send("for _ in range(30): os.read(r, 4)", "os.write(w, bytes(4 << 20))", "os.write(w, b'!')")
        until(lambda: not select.select([], [ends[1]], [], 0)[1])
        return guest

    def test_the_guests_own_thread_can_drain_it(self) -> None:
        drain = ("def drain():\n global go; signal.sigwait([signal.SIGUSR1])\n"
                 " while True: go = b'!' not in os.read(r, 1 << 20) and go")
        for _ in range(self.ROUNDS):
            guest = self.flood_between_lines(
                "signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])", drain,
                "import _thread; _thread.start_new_thread(drain, ())")
            guest.process.send_signal(signal.SIGUSR1)
            self.assertTrue(select.select([guest.process.stdout], [], [], 30)[0], "it hangs")
            self.assertEqual(guest.receive(), ["None"])

    def test_sigterm_ends_the_guest(self) -> None:
        for _ in range(self.ROUNDS):
            guest = self.flood_between_lines()
            guest.process.terminate()
            self.assertEqual(guest.process.wait(30), -signal.SIGTERM)


class Times(Case):
    def require_flags(self) -> None:
        if not shutil.which("chattr") or subprocess.run(["chattr", "+d", "d/e"], capture_output=True).returncode:
            self.skipTest("chattr is missing, or this file system has no such flags")

    def await_tick_after(self, path: str) -> None:
        """The clock of file times may be coarse, and a change within its tick would not show."""
        until(lambda: os.utime("d/e") or os.stat("d/e").st_ctime_ns > os.stat(path).st_ctime_ns)

    def seen_after(self, *command: str) -> None:
        look = "stat('d/f'), os.stat('d/f').st_atime_ns"
        before = self.same(look)
        self.await_tick_after("d/f")
        subprocess.run([*command, "d/f"], check=True)
        self.assertNotEqual(self.same(look), before)

    def test_chattr_is_seen(self) -> None:
        self.require_flags()
        self.seen_after("chattr", "+d")

    def test_flags_of_its_own_new_file_leave_it_the_cache(self) -> None:
        self.require_flags()
        self.away.run("fd = os.open('new', os.O_WRONLY | os.O_CREAT | os.O_EXCL)", "stat('new')",
                      "bits = int.from_bytes(fcntl.ioctl(fd, 0x80086601, bytes(8))[:4], 'little')")
        self.await_tick_after("new")
        before = self.same("stat('new')")
        self.away.run("fcntl.ioctl(fd, 0x40086602, (bits | 0x40).to_bytes(8, 'little'))")  # It sets FS_NODUMP_FL.
        self.assertNotEqual(self.same("stat('new')"), before)
        self.assertLess(waits_in(self.away, "[stat('d/f') for _ in range(100)]"), 20)
        self.await_tick_after("new")
        before = self.same("stat('new')")
        self.away.run("second = os.open('new', os.O_RDONLY)",  # Borg sets them through another descriptor.
                      "fcntl.ioctl(second, 0x40086602, bits.to_bytes(8, 'little'))")
        self.assertNotEqual(self.same("stat('new')"), before)
        self.assertLess(waits_in(self.away, "[stat('d/f') for _ in range(100)]"), 20)

    def test_a_new_access_time_is_seen(self) -> None:
        self.seen_after("touch", "-a", "-d", "@1000")
        self.seen_after("touch", "-a", "--no-create", "-d", "@2000")  # This one does not open the file.

    def test_another_process_read_is_seen(self) -> None:
        """`test -N` and checks for new mail compare these two times."""
        looks = "os.stat('d/f').st_atime_ns", "os.stat('d/e').st_atime_ns"
        for path in ("d/f", "d/e"):
            os.utime(path, (1000, 2000))
        before = self.same(*looks)
        Path("d/f").read_bytes()
        os.listdir("d/e")
        if self.same(*looks) == before:
            self.skipTest("this file system keeps no access times")

    def test_an_old_access_time_follows_its_reads(self) -> None:
        """Cleaners remove what has not been read for days."""
        names = [f"d/{number}" for number in range(60)]
        for name in names:
            Path(name).write_text("text")
            os.utime(name, (1000, 2000))
        self.native.run("cat('d/0')")
        if os.stat("d/0").st_atime == 1000:
            self.skipTest("this file system keeps no access times")
        self.away.run("[os.close(os.open(f'd/{n}', os.O_RDONLY)) for n in range(50, 60)]",
                      "[cat(f'd/{n}') for n in range(1, 40)]",
                      "os.sendfile(os.open('copy', os.O_WRONLY | os.O_CREAT), os.open('d/40', os.O_RDONLY), 0, 4)")
        self.assertEqual([name for name in names if os.stat(name).st_atime > 1000], names[:41])

    def assert_never_newer(self, finish: str, clean_up: str) -> None:
        self.once("def is_newer(writes):\n"
                  " f = os.open('saved', os.O_WRONLY | os.O_CREAT | os.O_TRUNC)\n"
                  " for _ in range(writes): os.write(f, b'text')\n"
                  f" {finish}; now = time.time_ns(); {clean_up}\n"
                  " return os.stat('saved').st_mtime_ns > now")
        self.assertEqual(self.once("sum(is_newer(1 + i % 4) for i in range(40))"), ["0"])

    def test_a_file_is_not_newer_than_a_clock_read_after_its_close(self) -> None:
        self.assert_never_newer("os.close(f)", "pass")

    def test_a_file_is_not_newer_than_a_clock_read_after_its_fsync(self) -> None:
        self.assert_never_newer("os.fsync(f)", "os.close(f)")


if __name__ == "__main__":
    unittest.main()
