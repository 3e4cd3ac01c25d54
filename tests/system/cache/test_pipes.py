# SPDX-License-Identifier: Apache-2.0
"""Stages of pipelines: each byte is read once and in its turn."""
import fcntl
import json
import os
import random
import subprocess
import termios
import threading
import unittest

from workers import Case, until, waits_in

RECORDS = 6000  # These fit into a pipe.


def records(count):
    return b"".join(b"%8d" % number for number in range(count))


def unread_in(pipe):
    return int.from_bytes(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)), "little")


class PipeReads(Case):
    def start(self):
        """Gives each of two new workers a pipe as `fd`, and returns the other ends."""
        ends = []
        for role in ("native", "away"):
            fd, end = os.pipe()
            worker = self.worker(pass_fds=[fd])
            os.close(fd)
            worker.run(f"fd = {fd}", "def take(count, size=8): return [os.read(fd, size) for _ in range(count)]")
            setattr(self, role, worker)
            ends.append(open(end, "wb", buffering=0))
            self.addCleanup(ends[-1].close)
        self.away.move("node2")
        return ends

    def start_streaming(self):
        ends = self.start()
        for end in ends:
            end.write(records(RECORDS))
        self.once("take(1000)")
        return ends

    def test_what_is_unread_stays_in_the_pipe(self):
        self.start_streaming()
        unread = "fcntl.ioctl(fd, 0x541b, b'1234')"
        self.once("take(50)", unread, "take(50)", "os.read(os.dup(fd), 8)", "os.readv(fd, [bytearray(8)])", "take(50)",
                  "ctypes.CDLL(None).read(fd, 8, 8)", "take(50)")
        for node in ("node3", "home", "node2"):
            self.away.move(node)
            self.once("take(200)", unread, "len(os.listdir('/proc/self/fd'))")
        self.once("take(50)", "os.system(f'head -c 80 /dev/fd/{fd} >/dev/null')", "take(200)")

    def test_the_next_reader_goes_on_where_it_has_ended(self):
        end = self.start_streaming()[1]
        with open(f"/proc/self/fd/{end.fileno()}", "rb", buffering=0) as stranger:
            self.assertEqual(int(stranger.read(8)), 1000)
            self.assertEqual(self.away.run("int(take(100)[0])"), ["1001"])
            self.away.send("take(99)", "os._exit(0)")
            self.away.process.wait()
            self.assertEqual(int(stranger.read(8)), 1200)

    def test_an_empty_pipe_and_its_end(self):
        ends = self.start_streaming()
        self.once("os.set_blocking(fd, False)", "take(58, 700)", "take(1)")
        for end in ends:
            end.write(records(100))
            end.close()
        self.once("take(103)")

    def test_packets_keep_their_bounds(self):
        for end in self.start_streaming():
            fcntl.fcntl(end, fcntl.F_SETFL, os.O_DIRECT)
            for packet in (b"a" * 4096, b"b" * 4096):
                end.write(packet)
            end.close()
        self.once("take(5010)")

    def test_threads_get_each_record_once_through_two_descriptions(self):
        self.start_streaming()
        self.once("from concurrent.futures import ThreadPoolExecutor", "twin = os.open(f'/dev/fd/{fd}', os.O_RDONLY)",
                  "def work(each): return [int(os.read(each, 8)) for _ in range(1200)]",
                  "got = list(ThreadPoolExecutor(4).map(work, [fd, fd, twin, twin]))",
                  "sorted(sum(got, [])) == list(range(1000, 5800))", "[each == sorted(each) for each in got]")

    def test_a_reader_that_comes_later_shares_the_records(self):
        end = self.start_streaming()[1]
        with open(f"/proc/self/fd/{end.fileno()}", "rb", buffering=0) as stranger:
            before = unread_in(stranger)
            self.away.send("[int(take(1)[0]) for _ in range(2000) if sum(range(5000))]")
            while unread_in(stranger) == before:
                os.sched_yield()
            ours = [int(stranger.read(8)) for _ in range(1000)]
        self.assertTrue(sorted(ours + json.loads(self.away.receive()[0])) == list(range(1000, 4000)))

    def test_a_filter_passes_everything_on_while_it_moves(self):
        seed = int(os.environ.get("OMIG_TEST_SEED", random.randrange(10**6)))
        print("seed", seed)
        chance = random.Random(seed)
        data = chance.randbytes(6_000_000)
        (source, feed), (drain, sink) = os.pipe(), os.pipe()
        worker = self.worker(pass_fds=[source, sink])
        os.close(source)
        os.close(sink)
        worker.send(f"import random; random.seed({seed})",
                    f"while got := os.read({source}, 1 + random.randrange(1 << random.randrange(9, 15))):"
                    f" os.write({sink}, got)", f"os.close({sink})")
        with open(feed, "wb") as writer, open(drain, "rb") as reader:
            threading.Thread(target=lambda: (writer.write(data), writer.close()), daemon=True).start()
            got = b""
            for node in ("node2", "node3", "home", "node3", "node2"):
                worker.move(node)
                got += reader.read(chance.randrange(1_000_000))
            self.assertTrue(got + reader.read() == data)
            self.assertEqual(fcntl.fcntl(drain, fcntl.F_GETPIPE_SZ), 65536)


class PipeWrites(Case):
    def setUp(self):
        super().setUp()
        self.addCleanup(os.sched_setaffinity, 0, cpus := os.sched_getaffinity(0))
        os.sched_setaffinity(0, [max(cpus)])  # The reader then runs only when the deputy lets it.
        self.drain, sink = os.pipe()
        self.addCleanup(os.close, self.drain)
        self.away = self.worker(pass_fds=[sink])
        os.close(sink)
        self.away.move("node2")
        self.away.run(f"out = {sink}")

    def waits_of_copy(self, size, count, **wanted):
        with open("in", "wb") as file:
            file.write(random.Random(1).randbytes(size * count))
        reader = subprocess.Popen(["cmp", "in"], stdin=self.drain)
        self.away.run("cat('in')", "fd = os.open('in', os.O_RDONLY)")
        waits = waits_in(self.away, f"while got := os.read(fd, {size}): os.write(out, got)", **wanted)
        self.away.run("os.close(out)")
        self.assertEqual((reader.wait(), fcntl.fcntl(self.drain, fcntl.F_GETPIPE_SZ)), (0, 65536))
        return waits

    def test_buffers_of_stdio_travel_together(self):
        self.assertLess(self.waits_of_copy(4096, 2000, call="write"), 1000)

    def test_a_large_write_brings_the_invalidations_along(self):
        self.assertLess(self.waits_of_copy(100_000, 100, call="read"), 80)

    def test_the_pipe_takes_as_much_as_at_home_and_does_not_grow(self):
        self.fill_and_drain("[out]")

    def test_two_descriptions_of_the_pipe_share_its_room(self):
        self.away.run("again = os.open(f'/proc/self/fd/{out}', os.O_WRONLY)")
        self.fill_and_drain("[out, out, out, again, again, again]")

    def fill_and_drain(self, descriptors):
        seed = int(os.environ.get("OMIG_TEST_SEED", random.randrange(10**6)))
        print("seed", seed)
        chance = random.Random(seed)
        for _ in range(20):
            sizes = chance.choices([1, 2049, 4095, 4096, 4096, 4096, 4097, 9000], k=40)
            twin = os.pipe2(os.O_NONBLOCK)
            taken = 0
            with open(twin[0], "rb"), open(twin[1], "wb", buffering=0) as native:
                for size in sizes:
                    taken += (written := native.write(bytes(size)) or 0)
                    if written < size:
                        break
            self.away.send(f"for fd, size in zip({descriptors} * 40, {sizes}): os.write(fd, bytes(size))")
            until(lambda taken=taken: unread_in(self.drain) >= taken)
            self.assertEqual(unread_in(self.drain), taken)
            with open(self.drain, "rb", closefd=False) as reader:
                reader.read(sum(sizes))
            self.away.receive()
            self.assertEqual(fcntl.fcntl(self.drain, fcntl.F_GETPIPE_SZ), 65536)


if __name__ == "__main__":
    unittest.main()
