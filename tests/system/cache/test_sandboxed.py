# SPDX-License-Identifier: Apache-2.0
"""A program that forbids itself TCP and files with Landlock, as xz does, moves and keeps its rules."""
import ctypes
import os
import socket
import struct
import unittest
from pathlib import Path

from workers import Case, Worker, forced_returns, homed, waits_in

LIBC = ctypes.CDLL(None, use_errno=True)
VERSION = LIBC.syscall(444, None, ctypes.c_size_t(0), 1)
HAS_MENDED_SIGNALS = VERSION < 6 or max(LIBC.syscall(444, None, ctypes.c_size_t(0), 2), 0) & 2
READ_FILE, ALL_FILES = 1 << 2, (1 << 15) - 1
HELPERS = f"""
import socket, struct, threading
libc = ctypes.CDLL(None)
def forbid(files):
    rules = libc.syscall(444, struct.pack("QQQ", files, 3, {3 if VERSION >= 6 else 0}), ctypes.c_size_t(24), 0)
    done = libc.prctl(38, *map(ctypes.c_long, (1, 0, 0, 0))), libc.syscall(446, rules, 0)
    os.close(rules)
    return done
def connect():
    with socket.socket() as s:
        s.connect(("127.0.0.1", 9))
def in_thread():
    results = []
    thread = threading.Thread(target=lambda: results.append(os.pread(held, 5, 0)))
    thread.start()
    thread.join()
    return results
def in_child():
    if os.fork() == 0:
        os._exit(len(os.pread(held, 5, 0)))
    return os.wait()[1]
held = os.open("d/f", os.O_RDONLY)
"""
RULES_HOLD = ("connect()", "cat('d/f')", "os.listdir('d')", "stat('d/f')", "stat('d/absent')", "cat('d/absent')",
              "open('/sys/devices/system/cpu/online').read()", "os.pread(held, 5, 0)")


def break_connections(pid):
    process = os.pidfd_open(pid)
    numbers = [int(each.name) for each in Path(f"/proc/{pid}/fd").iterdir() if os.readlink(each).startswith("socket:")]
    for number in numbers:
        link = LIBC.syscall(438, process, number, 0)  # pidfd_getfd
        assert LIBC.connect(link, bytes(16), 16) == 0  # AF_UNSPEC resets it.
        os.close(link)
    os.close(process)
    return len(numbers)


@unittest.skipIf(VERSION < 4 or not HAS_MENDED_SIGNALS, "Landlock here is older than Linux 6.7's, or has erratum 2")
class Sandboxed(Case):
    def setUp(self):
        super().setUp()
        self.once(HELPERS)

    def forbid(self, files):
        self.assertEqual(self.once(f"forbid({files})"), ["(0, 0)"])

    def forbid_at_home(self, files):
        self.away.move("home")
        self.forbid(files)
        self.away.move("node2")

    def test_the_rules_of_one_thread_end_with_it(self):
        make_directory = 1 << 7
        self.once(f"rules = libc.syscall(444, struct.pack('Q', {make_directory}), ctypes.c_size_t(8), 0)",
                  "libc.prctl(38, *map(ctypes.c_long, (1, 0, 0, 0)))",
                  "def run(work):\n got = []; thread = threading.Thread(target=lambda: got.append(work()))\n"
                  " thread.start(); thread.join()\n return got[0]",
                  "def make():\n name = b'%d' % threading.get_native_id()\n"
                  " return libc.mkdir(name, 0o700)",
                  "{(run(lambda: libc.syscall(446, rules, 0)), time.sleep(0.003), run(make)) for _ in range(8)}")

    def test_it_moves_everywhere_with_threads_and_children(self):
        self.once("large = os.urandom(32 << 20); digest = hash(large[1:])")
        self.forbid_at_home(ALL_FILES)
        for node in ("node3", "home", "node2"):
            self.assertEqual(self.same(*RULES_HOLD)[:3], ["EACCES"] * 3)
            self.assertEqual(self.once("in_thread()", "in_child()"), ["[b'first']", str(5 << 8)])
            self.away.move(node)
        self.assertEqual(self.once("hash(large[1:]) == digest"), ["True"])

    def test_rules_that_it_takes_away_hold_for_what_is_cached(self):
        self.same(*RULES_HOLD)
        self.once("early = os.open('d/f', os.O_RDONLY); forbid(0); late = os.open('d/f', os.O_RDONLY)")
        self.forbid(ALL_FILES)
        self.assertEqual(self.same(*RULES_HOLD)[:3], ["EACCES"] * 3)
        self.once("in_thread()", "in_child()")
        self.away.move("home")
        self.once("os.read(early, 9)", "os.read(late, 9)", "status(os.fstat(early))", *RULES_HOLD)

    def test_the_relay_takes_the_rules_too(self):
        self.forbid(READ_FILE)
        states = [each.read_text() for each in Path(f"/proc/{self.away.pid}/task").glob("*/status")]
        self.assertEqual(["NoNewPrivs:\t1" in state for state in states], [True, True])

    def test_a_refused_call_changes_nothing(self):
        """The process still has its privileges, which only root's calls do not mind. The flag 8 means all threads."""
        self.once("rules = libc.syscall(444, struct.pack('Q', 4), ctypes.c_size_t(8), 0)", "libc.syscall(446, 999, 0)")
        self.once("libc.syscall(446, rules, 1 << 20)", "cat('d/f')", "libc.prctl(39, 0, 0, 0, 0)")
        self.once("libc.syscall(446, rules, 8)", "cat('d/f')", "libc.prctl(39, 0, 0, 0, 0)")

    def test_each_thread_has_its_own_rules(self):
        self.once("def alone(work, *given):\n thread = threading.Thread(target=work, args=given)\n"
                  " thread.start(); thread.join()",
                  "def try_to_open(): seen.append(libc.open(b'd/f', 0) >= 0)", "seen = []")
        tries = "for _ in range(20): alone(try_to_open)"
        self.once(f"for _ in range(20): alone(forbid, {READ_FILE}); alone(try_to_open)", "cat('d/f')")
        self.assertEqual(self.once(f"{tries}\nforbid({READ_FILE})\n{tries}", "seen.count(True)")[1], "40")

    def test_a_file_that_it_holds_open_is_read_ahead(self):
        Path("input").write_bytes(os.urandom(4 << 20))
        self.once("source = os.open('input', os.O_RDONLY)")
        self.forbid_at_home(ALL_FILES)
        step = "blocks = b''.join(iter(lambda: os.read(source, 8192), b''))"
        self.away.run(step)
        # Without the file server, each pass would take a round trip for each of its windows.
        self.assertLess(waits_in(self.away, "os.lseek(source, 0, 0); " + step, reason="execution at home"), 6)
        self.native.run(step)
        self.once("__import__('hashlib').md5(blocks).hexdigest()")

    def test_its_links_are_made_again(self):
        self.forbid_at_home(ALL_FILES)
        self.assertEqual(break_connections(self.away.pid), 2)
        self.once("signal.signal(signal.SIGUSR1, lambda *_: seen.append(1)); seen = []",
                  "os.kill(os.getpid(), signal.SIGUSR1)", "in_thread()", "seen")

    def test_its_parent_is_told_of_its_time_away(self):
        self.once("r, w = os.pipe()")
        burn = f"forbid({ALL_FILES}); os.read(r, 1); end = time.process_time() + 0.3"
        self.away.move("home")
        child = self.away.run(f"if (child := os.fork()) == 0:\n {burn}\n while time.process_time() < end: pass\n"
                              " os._exit(0)", "child")[1]
        self.assertTrue(homed({"op": "migrate", "pid": int(child), "to": "node2"})["ok"])
        used = self.away.run("os.write(w, b'.'); usage = os.wait4(child, 0)[2]", "usage.ru_utime + usage.ru_stime")
        self.assertGreater(float(used[1]), 0.25)

    def test_it_comes_home_for_a_thread_or_child_while_homed_cannot_be_reached(self):
        control = Path(os.environ["OMIG_DIR"], "homed.sock")
        for step in ("in_thread()", "in_child()"):
            worker = Worker(self.root)  # This one may come home by itself.
            self.addCleanup(worker.close)
            worker.run(HELPERS, f"forbid({ALL_FILES})")
            worker.move("node2")
            hidden = control.rename(control.with_name("hidden.sock"))
            try:
                got = worker.run(step)
            finally:
                hidden.replace(control)
            self.assertEqual(got, self.native.run(step))
            self.assertTrue(forced_returns(worker.pid))


class Broker(unittest.TestCase):
    def connect(self, link, address, port):
        return homed({"op": "broker", "fd": link.fileno(), "inode": os.fstat(link.fileno()).st_ino, "port": port,
                      "address": socket.inet_aton(address).hex()})

    def test_it_connects_only_to_nodes(self):
        address, port = homed({"op": "nodes"})["nodes"][1]["endpoint"].split(":")
        with socket.create_server(("127.0.0.1", 0)) as stranger, socket.socket() as link:
            self.assertFalse(self.connect(link, address, int(port))["ok"])  # It would block the mover.
            link.setblocking(False)
            self.assertEqual(self.connect(link, *stranger.getsockname())["code"], "no node")
            self.assertEqual(self.connect(link, address, int(port) + 1)["code"], "no node")
            self.assertEqual(self.connect(link, address, int(port)), {"ok": True})

    def test_it_appends_only_to_files_of_usage(self):
        state = Path(os.environ["OMIG_DIR"])
        for name, is_allowed in (("usage/tried", True), ("tried", False), ("usage/../tried", False)):
            body = struct.pack("II", 4, 1) + b"text" + f"{state}/{name}\0".encode()
            self.assertEqual(homed({"op": "broker", "account": body.hex()})["ok"], is_allowed)
        self.assertFalse((state / "tried").exists())
        for malformed in ("", "0", "zz" * 8, struct.pack("II", 99, 1).hex()):
            self.assertIn("malformed", homed({"op": "broker", "account": malformed})["reason"])


if __name__ == "__main__":
    unittest.main()
