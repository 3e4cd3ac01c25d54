#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""file_user.py FOLDER [busy]: uses files once for each line on stdin, and prints what it has seen.

Its descriptors stay open from step to step, so a move must carry their offsets and whatever is not yet written.
With "busy", a second thread also writes and reads back all the time, so that moves find calls under way.
"""
import concurrent.futures
import mmap
import os
import sys
import threading
import zlib
from pathlib import Path


def keep_writing(done: threading.Event) -> None:
    fd, count = os.open("busy", os.O_RDWR | os.O_CREAT), 0
    while not done.wait(0.002):
        os.write(fd, b"%8d" % count)
        assert count % 10 or os.pread(fd, 99, 8 * count) == b"%8d" % count
        count += 1
    assert Path("busy").read_bytes() == b"".join(b"%8d" % each for each in range(count))
    os.unlink("busy")


def serve() -> None:
    installed, fresh = os.open(sys.executable, os.O_RDONLY), os.open("input", os.O_RDONLY)
    duplicate = os.dup(fresh)
    output = os.open("output", os.O_WRONLY | os.O_CREAT)
    log = os.open("log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    mapped = mmap.mmap(installed, 0, mmap.MAP_PRIVATE)
    os.mkdir("parts")
    print("ready", flush=True)
    for step, _ in enumerate(sys.stdin):
        pieces = [os.read(fd, 700) for fd in (installed, fresh, duplicate) * 5] + [mapped[step << 14:(step + 1) << 14]]
        for piece in pieces:
            os.write(output, piece)
        os.write(log, b"step %d\n" % step)
        Path("parts/new").write_bytes(pieces[1])
        os.rename("parts/new", f"parts/{step}")
        Path(f"parts/{step - 2}").unlink(missing_ok=True)
        print(zlib.crc32(b"".join(pieces)), Path("note").read_text(), sorted(os.listdir("parts")),
              os.stat("log").st_size, os.lseek(fresh, 0, os.SEEK_CUR), flush=True)


def main() -> None:
    os.chdir(sys.argv[1])
    done = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writer = pool.submit(keep_writing, done) if sys.argv[2:] else None
        try:
            serve()
        finally:
            done.set()
    if writer:
        writer.result()


if __name__ == "__main__":
    main()
