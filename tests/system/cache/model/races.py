# SPDX-License-Identifier: Apache-2.0
"""Operations that run at the same time in several threads or processes, and whose results no interleaving changes.

Their sleeps only vary the interleaving. No result depends on them.
"""
import contextlib
import os
import select
import time
from collections.abc import Callable

from model.operations import aio_append, opened, store, unmap

VERSIONS = 20
LINES = 100
memory: dict[str, int] = {}


def replace(path: str, version: int) -> None:
    with opened(path + ".new", os.O_WRONLY | os.O_CREAT | os.O_EXCL) as number:
        os.write(number, bytes([version]))
    os.rename(path + ".new", path)


def reopen_and_append(path: str) -> None:
    with opened(path, os.O_WRONLY | os.O_APPEND) as number:
        os.write(number, b"x")


def first_byte(path: str) -> int:
    with opened(path) as number:
        return os.read(number, 1)[0]


def read_on(number: int) -> int:
    os.read(number, 100)
    return os.lseek(number, 0, os.SEEK_CUR) - 1


def last_of(is_there: Callable[[int], object], version: int) -> int:
    while version == 0 or is_there(version):
        version += 1
    return version - 1


# A counter is kept in some property of a file, and is named "WRITER/READER". Both functions get the file's path, a
# descriptor, and a version: the next for a writer, and for a reader the latest that it has seen anywhere.
WRITERS: dict[str, Callable[[str, int, int], object]] = {
    "write": lambda path, number, version: os.write(number, b"x"),
    "aio": lambda path, number, version: aio_append(number, b"x"),
    "pwrite": lambda path, number, version: os.pwrite(number, bytes([version]), 0),
    "append": lambda path, number, version: reopen_and_append(path),
    "truncate": lambda path, number, version: os.truncate(path, version + 1),
    "store": lambda path, number, version: store(path, version),
    "replace": lambda path, number, version: replace(path, version),
    "utime": lambda path, number, version: os.utime(path, (version, version)),
    "create": lambda path, number, version: os.close(os.open(f"{path}.d/{version}", os.O_WRONLY | os.O_CREAT)),
    "memory": lambda path, number, version: memory.update({path: version}),
}
WRITERS_WITH_DESCRIPTOR = ("write", "aio", "pwrite")
READERS: dict[str, Callable[[str, int, int], int]] = {
    "read": lambda path, number, seen: read_on(number),
    "fstat": lambda path, number, seen: os.fstat(number).st_size - 1,
    "seek": lambda path, number, seen: os.lseek(number, 0, os.SEEK_END) - 1,
    "stat": lambda path, number, seen: os.stat(path).st_size - 1,
    "pread": lambda path, number, seen: os.pread(number, 1, 0)[0],
    "open": lambda path, number, seen: first_byte(path),
    "mtime": lambda path, number, seen: int(os.stat(path).st_mtime),
    "exists": lambda path, number, seen: last_of(lambda version: os.path.exists(f"{path}.d/{version}"), seen),
    "tail": lambda path, number, seen: last_of(lambda version: os.pread(number, 1, version), seen),
    "list": lambda path, number, seen: max(map(int, os.listdir(path + ".d")), default=0),
    "memory": lambda path, number, seen: memory.get(path, 0),
}


def prepare(place: str) -> None:
    for path in (f"{place}/data", f"{place}/flag"):
        os.makedirs(path + ".d")
        replace(path, 0)
        os.utime(path, (0, 0))
    os.mkfifo(f"{place}/fifo")


def publish(place: str, data: str, flag: str, pause_ms: float) -> None:
    """Counts up, first in `data` and then in `flag`."""
    while not os.path.exists(f"{place}/ready"):
        time.sleep(0.001)
    with contextlib.ExitStack() as stack:
        counters = []
        for path, writer in ((f"{place}/data", data.split("/")[0]), (f"{place}/flag", flag.split("/")[0])):
            number = -1
            if writer in WRITERS_WITH_DESCRIPTOR:
                number = stack.enter_context(opened(path, os.O_WRONLY))
                os.lseek(number, 1, os.SEEK_SET)
            stack.callback(unmap, path)
            counters.append((WRITERS[writer], path, number))
        for version in range(1, VERSIONS + 1):
            for advance, path, number in counters:
                advance(path, number, version)
            time.sleep(pause_ms / 1000)
        while not os.path.exists(f"{place}/over"):  # A close could make up for an event that was missed.
            time.sleep(0.001)


def observe(place: str, data: str, flag: str, reopens: str) -> str:
    """Whoever has seen a version in `flag` must find it in `data`, and neither may ever count down.

    The file of `data` is reopened "never", "always", or "on change".
    """
    read_data, read_flag = (READERS[counter.split("/")[1]] for counter in (data, flag))
    seen_data = seen_flag = rounds = opened_at = 0
    with opened(f"{place}/flag") as flag_fd, contextlib.ExitStack() as stack:
        try:
            while seen_flag < VERSIONS:
                if not rounds or reopens == "always" or (reopens == "on change" and opened_at < seen_data):
                    stack.close()
                    opened_at = seen_data
                    data_fd = stack.enter_context(opened(f"{place}/data"))
                now_flag = read_flag(f"{place}/flag", flag_fd, seen_flag)
                now_data = read_data(f"{place}/data", data_fd, max(now_flag, seen_data))
                if now_data < max(now_flag, seen_data) or now_flag < seen_flag:
                    return f"saw flag {seen_flag}, data {seen_data}, flag {now_flag}, data {now_data}"
                seen_data, seen_flag = now_data, now_flag
                if not rounds:
                    os.mkdir(f"{place}/ready")
                rounds += 1
                time.sleep(0.0003)
        finally:
            for marker in ("ready", "over"):
                os.makedirs(f"{place}/{marker}", exist_ok=True)
    return "in order"


def send(number: int, pieces: list[bytes], pause_ms: float) -> None:
    for piece in pieces:
        while piece:
            with contextlib.suppress(BrokenPipeError):
                piece = piece[os.write(number, piece):]
            time.sleep(pause_ms / 1000)


def lines() -> list[bytes]:
    return [b"%d\n" % number for number in range(LINES)]


def flood(place: str) -> None:
    """Fills the FIFO with zeros a few times, between another writer's lines."""
    with opened(f"{place}/fifo", os.O_WRONLY) as number:
        send(number, [b"\0", *[bytes(200_000)] * 3], 15)


def collect(place: str, reopens: bool) -> str:
    """A FIFO keeps its bytes while a writer has it open, so a reader that comes and goes must get them all."""
    received, is_drained = b"", False
    while not is_drained:
        with opened(f"{place}/fifo", os.O_RDONLY | os.O_NONBLOCK) as number:
            reads = 0
            while not is_drained and not (reopens and reads == 4):
                is_over = os.path.exists(f"{place}/over")
                if select.select([number], [], [], 0.005)[0]:
                    received += os.read(number, 1 << 20)
                    reads += 1
                    time.sleep(0.002)
                else:
                    is_drained = is_over
        time.sleep(0.003)
    got = received.replace(b"\0", b"").splitlines(keepends=True)
    return f"{len(got)} lines {'as' if got == lines() else 'not as'} written, {received.count(0)} zeros"
