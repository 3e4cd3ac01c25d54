# SPDX-License-Identifier: Apache-2.0
"""Stages of pipelines: each byte is read once and in its turn."""
import fcntl
import json
import os
import random
import termios
import threading
import unittest

from workers import Case

RECORDS = 6000  # These fit into a pipe.


def records(count):
    return b"".join(b"%8d" % number for number in range(count))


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
            def unread():
                return fcntl.ioctl(stranger, termios.FIONREAD, bytes(4))
            before = unread()
            self.away.send("[int(take(1)[0]) for _ in range(2000) if sum(range(5000))]")
            while unread() == before:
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


if __name__ == "__main__":
    unittest.main()
