# SPDX-License-Identifier: Apache-2.0
"""effects.py KIND: has one kind of side effect, and prints what shows whether any is missing or has happened twice.

Each kind prepares itself at home, up to leave(). Random bytes tell an effect of a lost run from that of the next.
"""
import _multiprocessing
import _thread
import fcntl
import mmap
import os
import select
import signal
import socket
import sys
import time


def say(*values: object) -> None:
    os.write(1, f"{values}\n".encode())


def wait_for(name: str) -> None:
    while not os.path.exists(name):
        time.sleep(0.005)


def leave() -> None:
    os.mkdir(f"ready-{os.getpid()}")
    wait_for("away")


def create(name: str, content: bytes = b"", flags: int = 0) -> int:
    fd = os.open(name, os.O_RDWR | os.O_CREAT | os.O_EXCL | flags)
    os.pwrite(fd, content, 0)
    return fd


def prints() -> None:
    leave()
    say("one")
    os.writev(1, [b"two", b"\n"])


def appends() -> None:
    fd = create("random", flags=os.O_APPEND)
    leave()
    written = b""
    for _ in range(2):
        for size in (1, 70_000, 300):
            written += (piece := os.urandom(size))
            os.write(fd, piece)
        assert os.stat("random").st_size == len(written)
    os.write(fd, b"end")
    os.close(fd)
    say(os.open("random", os.O_RDONLY) == fd, os.read(fd, 1 << 20) == written + b"end")


def overwrites() -> None:
    fd = create("result", b"0 and the rest")
    leave()
    for _ in range(3):
        os.pwrite(fd, b"%d" % (int(os.pread(fd, 1, 0)) + 1), 0)
    os.lseek(fd, 2, os.SEEK_SET)
    os.writev(fd, [b"A", b"ND"])
    say(os.read(fd, 99))


def exits() -> None:
    fd = create("result", flags=os.O_APPEND)
    leave()
    for number in range(1000):
        os.write(fd, b"%d\n" % number)
    os.close(fd)
    os._exit(7)


def crashes() -> None:
    fd = create("result", flags=os.O_APPEND)
    unreadable = mmap.mmap(-1, 1, mmap.MAP_PRIVATE, 0)
    leave()
    os.write(fd, b"last words\n")
    say(unreadable[0])


def executes() -> None:
    fd = create("result", flags=os.O_APPEND)
    leave()
    os.write(fd, b"before\n")
    os.execvp("cat", ["cat", "result"])


def reads_files() -> None:
    os.close(create("input", b"abcdefghijklmnopqrstuvwxyz"))
    old = os.open("input", os.O_RDONLY)
    leave()
    for mask in (0o27, 0o77):
        new, listing = os.open("input", os.O_RDONLY), os.open("/proc/version", os.O_RDONLY)
        say(new, listing, os.read(old, 3), os.read(new, 2), os.umask(mask))
        os.close(old)
        old = new


def reads_a_pipe() -> None:
    source, sink = os.pipe()
    os.write(sink, b"abcdefghijklmnopqrstuvwxyz")
    leave()
    first, second = bytearray(2), bytearray(3)
    say(os.read(source, 4), os.readv(source, [first, second]), first, second, os.read(source, 99))


def reads_into_new_pages() -> None:
    source, sink = os.pipe()
    os.write(sink, b"secret")
    memory = mmap.mmap(-1, 8 << 20, mmap.MAP_PRIVATE)
    leave()
    os.readv(source, [memoryview(memory)[1 << 20:][:6]])
    memory.madvise(mmap.MADV_DONTNEED)
    say("given back")
    say(memory.find(b"secret"))


def fills_a_pipe() -> None:
    """Each checkpoint of the reader cuts the other thread's one write."""
    source, sink = os.pipe()
    sent, received = os.urandom(200_000), b""
    counts: list[int] = []

    def write() -> None:
        wait_for("away")
        counts.append(os.write(sink, sent))
        os.close(sink)
        time.sleep(3600)

    _thread.start_new_thread(write, ())
    leave()
    while piece := os.read(source, 1 << 20):
        received += piece
    say(counts, received == sent)


def writes_much_to_a_pipe() -> None:
    """A short count makes a host send later writes in pieces."""
    source, sink = os.pipe2(os.O_NONBLOCK)
    leave()
    first = os.write(sink, bytes(300_000))
    fcntl.fcntl(sink, fcntl.F_SETPIPE_SZ, 1 << 20)
    say(first, os.write(sink, bytes(300_000)), len(os.read(source, 1 << 20)))


def is_refused() -> None:
    closed, client = socket.socket(), socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    closed.bind(("127.0.0.1", 0))
    client.connect_ex(closed.getsockname())
    select.select([], [client], [])
    leave()
    say(client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))


def ends_a_lock() -> None:
    fd = create("locked", b"1")
    fcntl.lockf(fd, fcntl.LOCK_EX)
    if os.fork() == 0:
        fcntl.lockf(fd, fcntl.LOCK_EX)
        os.pwrite(fd, b"2", 0)
        os._exit(0)
    leave()
    under_the_lock = os.pread(fd, 1, 0)
    os.close(os.open("locked", os.O_RDONLY))
    while os.pread(fd, 1, 0) != b"2":
        pass
    say(under_the_lock)


def uses_sockets() -> None:
    here, there = socket.socketpair(type=socket.SOCK_DGRAM)
    events = select.epoll()
    events.register(there, select.EPOLLIN | select.EPOLLONESHOT)
    leave()
    socket.send_fds(here, [b"message"], [0])
    say(events.poll(600), socket.recv_fds(there, 99, 1), select.select([there], [], [], 0)[0])


def changes_names() -> None:
    leave()
    os.mkdir("folder")
    os.chdir("folder")
    fd = os.open("first", os.O_CREAT | os.O_EXCL)
    os.rename("first", "second")
    say(fcntl.fcntl(fd, fcntl.F_DUPFD), os.listdir())


def takes_signals() -> None:
    number = signal.SIGRTMIN
    signal.pthread_sigmask(signal.SIG_BLOCK, {number, signal.SIGUSR1})
    signal.raise_signal(signal.SIGUSR1)
    os.kill(os.getpid(), number)
    myself = os.pidfd_open(os.getpid())
    leave()
    for _ in range(2):
        signal.pidfd_send_signal(myself, number)
    say(signal.sigwait({number}))
    say([info.si_signo for info in iter(lambda: signal.sigtimedwait({number, signal.SIGUSR1}, 0), None)])


def breaks_a_pipe() -> None:
    source, sink = os.pipe()
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    leave()
    os.close(source)
    os.write(sink, b"nobody reads this")


def start_child(status: int) -> int:
    if (child := os.fork()) == 0:
        os._exit(status)
    return child


def waits() -> None:
    children = [start_child(status) for status in (3, 4)]
    leave()
    say([os.waitpid(child, 0)[1] for child in children])


def forks() -> None:
    fd = create("result", flags=os.O_APPEND)
    leave()
    os.write(fd, b"parent\n")
    say((start_child(5), 5 << 8) == os.wait())


def starts_a_thread() -> None:
    leave()
    _thread.start_new_thread(os.mkdir, ("started",))
    wait_for("started")


def takes_a_semaphore() -> None:
    semaphore = _multiprocessing.SemLock(1, 5, 5, f"/omig-effects-{os.getpid()}", True)
    gate, opener = os.pipe()
    if os.fork() == 0:  # It shares the semaphore until its parent ends.
        os.close(opener)
        os._exit(len(os.read(gate, 1)))
    leave()
    say(semaphore._get_value())
    say(semaphore.acquire(), semaphore.acquire(), semaphore.release(), semaphore._get_value())


KINDS = [kind.__name__ for kind in (
    prints, appends, overwrites, exits, crashes, executes, reads_files, reads_a_pipe, reads_into_new_pages,
    fills_a_pipe, writes_much_to_a_pipe, is_refused, ends_a_lock, uses_sockets, changes_names, takes_signals,
    breaks_a_pipe, waits, forks, starts_a_thread, takes_a_semaphore)]

if __name__ == "__main__":
    globals()[sys.argv[1]]()
    say("done")
    os._exit(0)
