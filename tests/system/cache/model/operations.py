# SPDX-License-Identifier: Apache-2.0
"""The sequential operations of a script. On Linux, the result of each depends only on the operations before it.

Descriptors are kept in named slots, and an empty slot gives EBADF, so a script stays valid when steps are removed.
"""
import contextlib
import ctypes
import fcntl
import mmap
import os
import stat as modes
import struct
from collections.abc import Iterator

LIBC = ctypes.CDLL(None, use_errno=True)
OLD = os.path.realpath(os.__file__)  # It has not changed for a long time. Scripts only read it.
NOT_OPEN = 900
SYS_IO_SETUP, SYS_IO_GETEVENTS, SYS_IO_SUBMIT, SYS_GETDENTS64 = 206, 208, 209, 217
FS_IOC_GETFLAGS, FS_IOC_SETFLAGS, FS_NODUMP_FL = 0x80086601, 0x40086602, 0x40
AT_FDCWD, UTIME_OMIT, IOCB_CMD_PWRITE = -100, (1 << 30) - 2, 1
FLOCK = struct.Struct("hhqqi4x")

slots: dict[str, int] = {}
crowded: list[int] = []
views: dict[str, int] = {}
aio_context = ctypes.c_ulong()


def checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), "")
    return result


@contextlib.contextmanager
def opened(path: str, flags: int = os.O_RDONLY) -> Iterator[int]:
    number = os.open(path, flags, 0o644)
    try:
        yield number
    finally:
        os.close(number)


def data(tag: int, size: int) -> bytes:
    """The period is a prime, so bytes from a wrong page or block differ."""
    return (bytes((tag + i) % 251 for i in range(251)) * (size // 251 + 1))[:size]


def fd(slot: str) -> int:
    return slots.get(slot, NOT_OPEN)


def close(slot: str) -> None:
    os.close(slots.pop(slot, NOT_OPEN))


def keep(slot: str, number: int) -> int:
    if slot in slots:
        close(slot)
    slots[slot] = number
    return number


def open_as(slot: str, path: str, flags: str = "RDONLY") -> int:
    bits = sum(getattr(os, "O_" + flag) for flag in flags.split())
    return keep(slot, checked(LIBC.open(path.encode(), bits, 0o644)))


def dup(source: str, slot: str, lowest: int = 0) -> int:
    return keep(slot, fcntl.fcntl(fd(source), fcntl.F_DUPFD, lowest) if lowest else checked(LIBC.dup(fd(source))))


def dup2(source: str, slot: str) -> int:
    return os.dup2(fd(source), slots[slot]) if slot in slots else dup(source, slot)


def crowd(count: int, path: str) -> list[int]:
    """Opens or closes further descriptors until there are so many."""
    while len(crowded) > count:
        os.close(crowded.pop(len(crowded) // 2))
    while len(crowded) < count:
        crowded.append(os.open(path, os.O_RDONLY))
    return crowded[-3:]


def flags(slot: str) -> tuple[str, int]:
    return oct(fcntl.fcntl(fd(slot), fcntl.F_GETFL)), fcntl.fcntl(fd(slot), fcntl.F_GETFD)


def read(slot: str, size: int, times: int = 1) -> bytes:
    return b"".join(os.read(fd(slot), size) for _ in range(times))


def hop(slot: str, offset: int, size: int, times: int) -> bytes:
    """Reads at three places by turns."""
    return b"".join(b"%d:" % os.lseek(fd(slot), offset * (i % 3) // 2, os.SEEK_SET) + read(slot, size)
                    for i in range(times))


def readv(slot: str, size: int, offset: int | None = None) -> bytes:
    parts = [bytearray(3), bytearray(0), bytearray(size)]
    count = os.readv(fd(slot), parts) if offset is None else os.preadv(fd(slot), parts, offset)
    return b"".join(parts)[:count]


def write(slot: str, tag: int, size: int, times: int = 1) -> int:
    return sum(os.write(fd(slot), data(tag + i, size)) for i in range(times))


def cat(path: str) -> bytes:
    with opened(path) as number:
        return b"".join(iter(lambda: os.read(number, 1 << 16), b""))


def save(path: str, tag: int, size: int) -> int:
    with opened(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC) as number:
        return os.write(number, data(tag, size))


def stat(target: str | int, **options: int) -> tuple[object, ...]:
    """Returns the attributes that are the same in two copies of a tree."""
    found = os.stat(target, **options)
    return (oct(found.st_mode),) + ((found.st_nlink, found.st_size) if modes.S_ISREG(found.st_mode) else ())


def exact_stat(path: str) -> str:
    found = os.stat(path)
    return f"inode {found.st_ino} size {found.st_size} mtime {found.st_mtime_ns} ctime {found.st_ctime_ns}"


def tree() -> bytes:
    paths = [f"{directory}/{name}" for directory, _, names in os.walk("t") for name in names]
    return b"".join(path.encode() + cat(path) for path in sorted(paths) if os.path.isfile(path))


def set_atime(path: str, seconds: int) -> None:
    checked(LIBC.utimensat(AT_FDCWD, path.encode(), struct.pack("4q", seconds, 0, 0, UTIME_OMIT), 0))


def toggle_nodump(path: str) -> None:
    with opened(path) as number:
        bits, = struct.unpack("q", fcntl.ioctl(number, FS_IOC_GETFLAGS, bytes(8)))
        fcntl.ioctl(number, FS_IOC_SETFLAGS, struct.pack("q", bits ^ FS_NODUMP_FL))


def aio_append(number: int, content: bytes) -> int:
    """Linux AIO raises no inotify event. A process that has used it cannot leave home."""
    if not aio_context:
        checked(LIBC.syscall(SYS_IO_SETUP, 1, ctypes.byref(aio_context)))
    buffer, event, one = ctypes.create_string_buffer(content), (ctypes.c_int64 * 4)(), ctypes.c_long(1)
    block = ctypes.c_char_p(struct.pack("16xHhIQQq16x", IOCB_CMD_PWRITE, 0, number, ctypes.addressof(buffer),
                                        len(content), os.fstat(number).st_size))
    checked(LIBC.syscall(SYS_IO_SUBMIT, aio_context, one, ctypes.byref(block)))
    checked(LIBC.syscall(SYS_IO_GETEVENTS, aio_context, one, one, event, None))
    return event[2]


def mapped(slot: str) -> bytes:
    size = os.fstat(fd(slot)).st_size
    if not size or fcntl.fcntl(fd(slot), fcntl.F_GETFL) & os.O_WRONLY:  # A guest may go home to get that error.
        return b""
    with mmap.mmap(fd(slot), size, mmap.MAP_PRIVATE, mmap.PROT_READ) as view:
        return view[:]


def view_of(path: str, is_writable: bool) -> int:
    """Returns the address of a shared mapping. Unlike one of Python's, it keeps no descriptor open."""
    if path not in views:
        LIBC.mmap.restype = ctypes.c_long
        protection = mmap.PROT_READ | (mmap.PROT_WRITE if is_writable else 0)
        with opened(path, os.O_RDWR if is_writable else os.O_RDONLY) as number:
            views[path] = checked(LIBC.mmap(None, mmap.PAGESIZE, protection, mmap.MAP_SHARED, number, ctypes.c_long()))
    return views[path]


def store(path: str, value: int) -> None:
    ctypes.memset(view_of(path, True), value, 1)


def load(path: str) -> bytes:
    return ctypes.string_at(view_of(path, False), 1)


def unmap(path: str) -> None:
    if path in views:
        checked(LIBC.munmap(ctypes.c_long(views.pop(path)), mmap.PAGESIZE))


def own_range(kind: int) -> bytes:
    """Each run of a script locks a byte of its own, because all runs share the file OLD."""
    return FLOCK.pack(kind, os.SEEK_SET, int(os.environ["MODEL_LOCKED_BYTE"]), 1, 0)


def lock(slot: str, family: str, mode: str) -> None:
    if family == "flock":
        fcntl.flock(fd(slot), getattr(fcntl, "LOCK_" + mode) | fcntl.LOCK_NB)
    else:
        kind = {"SH": fcntl.F_RDLCK, "EX": fcntl.F_WRLCK, "UN": fcntl.F_UNLCK}[mode]
        fcntl.fcntl(fd(slot), fcntl.F_OFD_SETLK if family == "ofd" else fcntl.F_SETLK, own_range(kind))


def locks_on(path: str) -> list[str]:
    with opened(path) as number:
        kind = FLOCK.unpack(fcntl.fcntl(number, fcntl.F_GETLK, own_range(fcntl.F_WRLCK)))[0]
        held = [] if kind == fcntl.F_UNLCK else ["fcntl"]
        try:
            if path != OLD:
                fcntl.flock(number, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            held.append("flock")
        return held


def pipe() -> tuple[int, int]:
    """The end for writing blocks, as most do. Scripts write too little to fill it."""
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    return keep("r", reader), keep("w", writer)


def open_fifo_writer() -> None:
    os.set_blocking(open_as("w", "fifo", "WRONLY NONBLOCK"), True)


def delete_next_entries(directory: str) -> bool:
    if directory not in slots:
        open_as(directory, directory, "RDONLY DIRECTORY")
    buffer, at = ctypes.create_string_buffer(200), 0
    size = checked(LIBC.syscall(SYS_GETDENTS64, fd(directory), buffer, len(buffer)))
    while at < size:
        length, = struct.unpack_from("H", buffer, at + 16)
        name = buffer.raw[at + 19:at + length].split(b"\0")[0].decode()
        if name not in (".", ".."):
            with contextlib.suppress(FileNotFoundError):  # Another reader may have deleted it.
                os.unlink(f"{directory}/{name}")
        at += length
    return size > 0


def delete_some(directory: str) -> None:
    """There is no result, because the order of entries is not defined."""
    delete_next_entries(directory)


def delete_rest(directory: str) -> str:
    while delete_next_entries(directory):
        pass
    return f"{len(os.listdir(directory))} entries left"
