# SPDX-License-Identifier: Apache-2.0
"""Changes its large memory as each line of its input says, and answers with a digest of all that it has."""
import hashlib
import mmap
import os
import random
import signal
import sys
import threading
import time

MIB = 1 << 20
chance = random.Random(1)
memory = mmap.mmap(-1, MIB, flags=mmap.MAP_PRIVATE)
heap: list[bytes] = []


def grow() -> None:
    memory.seek(0, os.SEEK_END)
    memory.resize(len(memory) + 64 * MIB)
    for _ in range(64):
        memory.write(chance.randbytes(1024) * 1024)
    heap.extend(chance.randbytes(50_000) for _ in range(200))


def change() -> None:
    memory.madvise(mmap.MADV_DONTNEED, chance.randrange(60) * MIB, MIB)
    for _ in range(100):
        memory[chance.randrange(len(memory))] ^= 1
    del heap[-20:]


def fork() -> None:
    if os.fork() == 0:
        change()
        os._exit(0)
    os.wait()


signal.signal(signal.SIGUSR1, lambda *_: change())
threading.Thread(target=time.sleep, args=(3600,), daemon=True).start()
for line in sys.stdin:
    {"grow": grow, "change": change, "fork": fork, "look": int}[line.strip()]()
    print(hashlib.sha1(memory).hexdigest(), hashlib.sha1(b"".join(heap)).hexdigest(), flush=True)
