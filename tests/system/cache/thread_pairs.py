# SPDX-License-Identifier: Apache-2.0
"""One thread checks that it sees its own changes, while others make calls that change nothing which it looks at."""
import contextlib
import ctypes
import errno
import fcntl
import mmap
import os
import resource
import select
import signal
import socket
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

LIBC = ctypes.CDLL(None)  # Unlike some of Python's functions, these let other threads run.
PR_SET_NAME = 15
BLOCKED = signal.SIGALRM
TEXT = bytes(range(251)) * 40


def error_of(call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        return error.errno
    return 0


class Checks:
    """Each method makes a change in turn `n`, and returns whether it shows."""

    def __init__(self, root):
        self.root, self.path = root, f"{root}/file"
        Path(root, "input").write_bytes(TEXT)
        self.file = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_EXCL)
        self.input = os.open(f"{root}/input", os.O_RDONLY)
        self.reader, self.writer = os.pipe()
        self.descriptors = [self.file, self.input, self.reader, self.writer]

    def blocking(self, n):
        fd, flag = self.descriptors[n // 2 % 4], n % 2 * os.O_NONBLOCK
        fcntl.fcntl(fd, fcntl.F_SETFL, flag)
        return all(fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_NONBLOCK == flag for _ in range(3))

    def appending(self, n):
        fcntl.fcntl(self.file, fcntl.F_SETFL, n % 2 * os.O_APPEND)
        os.lseek(self.file, 0, os.SEEK_SET)
        os.write(self.file, b"x")
        return os.lseek(self.file, 0, os.SEEK_CUR) == (2 + n // 2 if n % 2 else 1)

    def inheritable(self, n):
        fd = self.descriptors[n // 2 % 4]
        os.set_inheritable(fd, n % 2)
        return os.get_inheritable(fd) == n % 2

    def size(self, n):
        os.write(self.file, b"x")
        return os.fstat(self.file).st_size == n + 1 == os.lseek(self.file, 0, os.SEEK_END)

    def size_by_name(self, n):
        os.write(self.file, b"x")
        return os.stat(self.path).st_size == n + 1

    def truncation(self, n):
        os.ftruncate(self.file, n % 3)
        return os.fstat(self.file).st_size == n % 3 == len(os.pread(self.file, 9, 0))

    def mode(self, n):
        os.fchmod(self.file, 0o600 + n % 8)
        return os.fstat(self.file).st_mode & 7 == n % 8

    def write_offset(self, n):
        os.write(self.file, b"x")
        return os.lseek(self.file, 0, os.SEEK_CUR) == n + 1

    def read_offset(self, n):
        return os.read(self.input, 1) == TEXT[n:n + 1] and os.lseek(self.input, 0, os.SEEK_CUR) == n + 1

    def contents(self, n):
        os.pwrite(self.file, TEXT[n:n + 9], 0)
        os.lseek(self.file, 0, os.SEEK_SET)
        return os.read(self.file, 4) + os.pread(self.file, 9, 4) == TEXT[n:n + 9]

    def copy(self, n):
        os.copy_file_range(self.input, self.file, 1)
        return os.pread(self.file, 9, n) == TEXT[n:n + 1]

    def rewriting(self, n):
        Path(self.root, "name").write_text(str(n))
        return Path(self.root, "name").read_text() == str(n)

    def names(self, n):
        (os.rmdir if n % 2 else os.mkdir)(f"{self.root}/name")
        return ("name" in os.listdir(self.root)) == os.path.exists(f"{self.root}/name") == (n % 2 == 0)

    def directory(self, n):
        os.chdir(self.root if n % 2 else "/")
        return os.path.exists("input") == (os.getcwd() == self.root) == n % 2

    def replacement(self, n):
        with open(f"{self.root}/input" if n % 2 else self.path, "rb") as file:
            os.dup2(file.fileno(), self.input)
        return os.fstat(self.input).st_size == n % 2 * len(TEXT) and os.read(self.input, 1) == TEXT[:n % 2]

    def pipe(self, n):
        return all(os.write(self.writer, b"x") for _ in range(4)) and os.read(self.reader, 9) == b"xxxx"

    def full_pipe(self, n):
        for _ in range(3):
            os.write(self.writer, bytes(4096))
        fcntl.fcntl(self.writer, fcntl.F_SETFL, os.O_NONBLOCK)
        errors = [error_of(os.write, self.writer, bytes(4096)) for _ in range(14)]
        fcntl.fcntl(self.writer, fcntl.F_SETFL, 0)
        return len(os.read(self.reader, 1 << 20)) == 1 << 16 and errors[-1] == errno.EAGAIN

    def size_limit(self, n):
        before = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (0, before[1]))
        errors = {error_of(os.write, self.file, b"x") for _ in range(2)}
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        return errors == {errno.EFBIG}

    def limit(self, n):
        before = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (500 + n % 2, before[1]))
        found = resource.getrlimit(resource.RLIMIT_NOFILE)[0], error_of(lambda: os.close(os.dup2(self.input, 500)))
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
        return found == (500 + n % 2, 0 if n % 2 else errno.EBADF)

    def lowest_number(self, n):
        os.close(first := os.eventfd(0))
        os.close(second := os.eventfd(0))
        return first == second

    def chosen_number(self, n):
        os.close(number := os.eventfd(0))
        os.closerange(900, 999)  # The host then leaves the numbers to home.
        errors = error_of(os.dup2, self.input, number), error_of(os.pread, number, 1, 0), error_of(os.close, number)
        return not any(errors)

    def umask(self, n):
        os.umask(n % 8)
        os.mkdir(f"{self.root}/{n}")
        return os.stat(f"{self.root}/{n}").st_mode & 7 == ~n & 7

    def end_of_pipe(self, n):
        reader, writer = os.pipe()
        for _ in range(4):
            os.write(writer, b"x")
        os.close(writer)
        with open(reader, "rb") as file:
            return file.read() == b"xxxx"

    def removal(self, n):
        Path(self.root, "name").write_text(str(n))
        with open(f"{self.root}/name") as file:
            os.unlink(file.name)
            return file.read() == str(n) and os.fstat(file.fileno()).st_nlink == 0 and not os.path.exists(file.name)

    def mapping(self, n):
        Path(self.root, "new").write_bytes(TEXT[n:])
        os.rename(f"{self.root}/new", f"{self.root}/name")
        with open(f"{self.root}/name") as file, mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ) as view:
            return view[:] == TEXT[n:]

    def log(self, n):
        with open(self.path, "ab", buffering=0) as file:
            return all(file.write(b"x") for _ in range(40)) and file.tell() == 40 * (n + 1)

    def lock(self, n):
        fcntl.flock(self.input, fcntl.LOCK_EX if n % 2 else fcntl.LOCK_UN)
        with open(f"{self.root}/input") as file:
            error = error_of(fcntl.flock, file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        return error == n % 2 * errno.EAGAIN

    def thread_name(self, n):
        LIBC.prctl(PR_SET_NAME, b"%d" % n)
        return Path("/proc/thread-self/comm").read_text() == f"{n}\n"

    def own_status(self, n):
        return Path("/proc/self/stat").read_text().split()[0] == str(os.getpid())

    def signal(self, n):
        caught = []
        signal.signal(signal.SIGUSR1, (lambda *_: caught.append(n)) if n % 2 else signal.SIG_IGN)
        signal.raise_signal(signal.SIGUSR1)
        return len(caught) == n % 2

    def cpu_time(self, n):
        clocks = (time.process_time, lambda: sum(os.times()[:2]), lambda: resource.getrusage(0).ru_utime)
        return all(clock() <= clock() for clock in clocks)

    def passing(self, n):
        sender, receiver = socket.socketpair()
        with sender, receiver:
            socket.send_fds(sender, [b"x"], [self.input])
            with open(socket.recv_fds(receiver, 1, 1)[1][0], "rb", buffering=0) as file:
                return file.read(1) + os.read(self.input, 1) == TEXT[2 * n:2 * n + 2]

    def child(self, n):
        os.waitpid(start_child(lambda: os.write(self.file, os.read(self.input, 1))), 0)
        os.write(self.file, os.read(self.input, 1))
        return os.pread(self.file, 9, 2 * n) == TEXT[2 * n:2 * n + 2]

    def ignored_children(self, n):
        LIBC.signal(signal.SIGCHLD, n % 2)
        error = error_of(os.waitpid, start_child(lambda: 0), 0)
        LIBC.signal(signal.SIGCHLD, signal.SIG_DFL)
        return error == n % 2 * errno.ECHILD

    def pending_signal(self, n):
        LIBC.kill(os.getpid(), BLOCKED)
        return signal.sigtimedwait([BLOCKED], 0) and not signal.sigtimedwait([BLOCKED], 0)

    def timer(self, n):
        LIBC.ualarm(300, 0)
        return signal.sigtimedwait([BLOCKED], 10) and signal.getitimer(signal.ITIMER_REAL) == (0, 0)

    def signalfd(self, n):
        with open(LIBC.signalfd(-1, (1 << BLOCKED - 1).to_bytes(128, "little"), 0), "rb", buffering=0) as file:
            LIBC.kill(os.getpid(), BLOCKED)
            return select.select([file], [], [], 10)[0] and file.read(128)[0] == BLOCKED

    def sleep(self, n):
        end = time.monotonic() + 0.001
        return (LIBC.usleep(1000) if n % 2 else LIBC.poll(None, 0, 1)) == 0 and time.monotonic() >= end

    def childs_state(self, n):
        os.umask(n % 8)
        LIBC.signal(signal.SIGUSR1, n % 2)

        def state():
            return os.umask(n % 8), LIBC.signal(signal.SIGUSR1, n % 2), resource.getrlimit(resource.RLIMIT_NOFILE)

        own = state()
        return os.waitpid(start_child(lambda: state() != own), 0)[1] == 0

    def killed_child(self, n):
        LIBC.kill(pid := start_child(signal.pause), signal.SIGTERM)
        return os.waitpid(pid, 0)[1] == signal.SIGTERM

    def stopped_child(self, n):
        pid = start_child(lambda: LIBC.kill(os.getpid(), signal.SIGSTOP))
        is_stopped = os.WIFSTOPPED(os.waitpid(pid, os.WUNTRACED)[1])
        LIBC.kill(pid, signal.SIGCONT)
        return is_stopped and os.waitpid(pid, 0)[1] == 0

    def affinity(self, n):
        before = os.sched_getaffinity(0)
        os.sched_setaffinity(0, {min(before)})
        found = []
        thread = threading.Thread(target=lambda: found.append(os.sched_getaffinity(0)))
        thread.start()
        thread.join()
        os.sched_setaffinity(0, before)
        return found == [{min(before)}]


def start_child(run):
    return os.fork() or os._exit(run())


def run_thread(checks):
    thread = threading.Thread(target=os.fstat, args=[checks.file])
    thread.start()
    thread.join()


def map_input(checks):
    with contextlib.suppress(ValueError):  # The file may be empty.
        mmap.mmap(checks.input, 0, mmap.MAP_PRIVATE, mmap.PROT_READ).close()


CHECKS = [name for name in vars(Checks) if not name.startswith("_")]
LOOKS = {
    "fstat": lambda checks: [os.fstat(fd) for fd in checks.descriptors],
    "news": lambda checks: (os.getppid(), os.fstat(checks.file)),
    "tell": lambda checks: [os.lseek(fd, 0, os.SEEK_CUR) for fd in (checks.file, checks.input)],
    "pread": lambda checks: [os.pread(fd, 2, at) for fd in (checks.file, checks.input) for at in (0, 2, 4)],
    "dup": lambda checks: [os.close(os.dup(fd)) for fd in checks.descriptors],
    "select": lambda checks: select.select(checks.descriptors, [], [], 0),
    "fsync": lambda checks: error_of(os.fsync, checks.input),
    "open": lambda checks: [error_of(path.read_bytes) for path in Path(checks.root).iterdir()],
    "cwd": lambda checks: (os.getcwd(), os.path.exists("input")),
    "map": map_input,
    "thread": run_thread,
    "spawn": lambda checks: LIBC.system(b""),
    "fork": lambda checks: error_of(os.waitpid, start_child(lambda: 0), 0),
    "ignored_signal": lambda checks: LIBC.kill(os.getpid(), signal.SIGWINCH),
    "action": lambda checks: [LIBC.signal(signal.SIGUSR2, action) for action in (signal.SIG_IGN, signal.SIG_DFL)],
    "proc": lambda checks: (Path("/proc/self/status").read_text(), os.listdir("/proc/self/fd")),
    "usage": lambda checks: (os.getppid(), LIBC.getrusage(resource.RUSAGE_CHILDREN, ctypes.create_string_buffer(144))),
}


def looks_for(check):
    """Natively too, a thread that opens anything takes a number from the others."""
    return [look for look in LOOKS if not (check.endswith("_number") and look in ("dup", "open", "map", "proc"))]


def failed_turns(check, look, turns):
    sys.setswitchinterval(0.0001)
    signal.pthread_sigmask(signal.SIG_BLOCK, [BLOCKED])
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as stack:
        checks, is_over = Checks(root), threading.Event()
        stack.callback(os.chdir, os.getcwd())
        for fd in checks.descriptors:
            stack.callback(os.close, fd)

        def keep_looking():
            while not is_over.is_set():
                LOOKS[look](checks)

        pool = stack.enter_context(ThreadPoolExecutor())
        for _ in range(2):
            stack.callback(pool.submit(keep_looking).result)
        stack.callback(is_over.set)
        return sum(not getattr(checks, check)(n) for n in range(turns))
