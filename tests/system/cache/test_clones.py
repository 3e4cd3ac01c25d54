# SPDX-License-Identifier: Apache-2.0
"""Processes that share memory or tables, have unusual settings, or execute a program without libomig.so."""
import os
import signal
import time
import unittest
from pathlib import Path

from workers import Case, Worker, homed, until

CLONE_VM, CLONE_FS, CLONE_FILES = 0x100, 0x200, 0x400
CLONE_NEWTIME, CLONE_NEWUSER, CLONE_NEWPID, CLONE_NEWNET = 0x80, 0x10000000, 0x20000000, 0x40000000


def refusal(pid: int, node: str = "node2") -> str:
    return str(homed({"op": "migrate", "pid": pid, "to": node}).get("reason"))


class Clones(Case):
    def begin_vfork(self, parent: Worker) -> int:
        """The child waits for the FIFO, and then tells its parent through their memory that its program is missing."""
        os.mkfifo("gate")
        parent.send("os.posix_spawn('missing', ['x'], {}, file_actions=[(os.POSIX_SPAWN_OPEN, 9, 'gate', 0, 0)])")
        children = Path(f"/proc/{parent.pid}/task/{parent.pid}/children")
        until(children.read_text)
        return int(children.read_text())

    def end_vfork(self, parent: Worker) -> None:
        Path("gate").write_text("")
        self.assertEqual(parent.receive(), ["ENOENT"])

    def test_a_child_of_vfork_leaves_its_parent_the_memory(self) -> None:
        reason = refusal(self.begin_vfork(self.native))
        self.end_vfork(self.native)
        self.assertIn(f"shares all its memory with process {self.native.pid}", reason)

    def test_one_that_was_born_away_stays_with_its_parent(self) -> None:
        child = self.begin_vfork(self.away)
        until(lambda: homed({"op": "where", "pid": child}).get("node") == "node2")
        reason = refusal(child, "home")
        self.end_vfork(self.away)
        self.assertIn("vfork in progress", reason)

    def test_so_it_does_beside_an_older_one_of_another_thread(self) -> None:
        # Python's own posix_spawn keeps the interpreter's lock.
        os.mkfifo("first")
        self.away.run("import threading; libc = ctypes.CDLL(None); actions = ctypes.create_string_buffer(80)",
                      "libc.posix_spawn_file_actions_addopen(actions, 9, b'first', 0, 0)",
                      "words = (None, b'missing', actions, None, (ctypes.c_char_p * 2)(b'x'), None)",
                      "older = threading.Thread(target=libc.posix_spawn, args=words); older.start()")
        until(lambda: any(each.read_text() for each in Path(f"/proc/{self.away.pid}/task").glob("*/children")))
        time.sleep(5.5)  # A child that is older than 5 s may leave.
        try:
            self.test_one_that_was_born_away_stays_with_its_parent()
        finally:
            Path("first").write_text("")

    def test_both_stay_while_they_share(self) -> None:
        self.native.run("libc = ctypes.CDLL(None); stack = ctypes.create_string_buffer(1 << 16)")
        for flag in CLONE_VM, CLONE_FS, CLONE_FILES:
            flags = flag | signal.SIGCHLD
            child = int(self.native.run(f"libc.clone(libc.pause, ctypes.byref(stack, 1 << 15), {flags}, 0)")[0])
            reasons = refusal(child), refusal(self.native.pid)
            os.kill(child, signal.SIGKILL)
            self.native.run("os.wait()")
            self.assertIn(f"with process {self.native.pid}", reasons[0])
            self.assertIn(f"with process {child}", reasons[1])
        self.native.move("node2")

    def test_a_thread_keeps_a_directory_of_its_own(self) -> None:
        self.native.run("import concurrent.futures as futures; pool = futures.ThreadPoolExecutor(1)",
                        f"pool.submit(ctypes.CDLL(None).unshare, {CLONE_FS}).result()")
        self.assertIn("working directory of its own", refusal(self.native.pid))

    def test_a_tracer_of_any_thread_finds_the_program(self) -> None:
        peek, attach, detach = 2, 16, 17
        tid, address = self.away.run("import concurrent.futures as futures; pool = futures.ThreadPoolExecutor(1)",
                                     "word = ctypes.c_long(-1)", "pool.submit(ctypes.CDLL(None).gettid).result()",
                                     "ctypes.addressof(word)")[2:]
        self.native.run("trace = ctypes.CDLL(None, use_errno=True).ptrace; trace.argtypes = [ctypes.c_long] * 4",
                        "ask = lambda *words: (ctypes.set_errno(99), trace(*words, 0), ctypes.get_errno())[1:]")
        self.away.run("ctypes.CDLL(None).prctl(0x59616d61, ctypes.c_long(-1), 0, 0, 0)")  # This satisfies Yama.
        got = self.native.run(f"ask({attach}, {tid}, 0)", f"os.waitpid({tid}, 0)[0]", f"ask({peek}, {tid}, {address})",
                              f"ask({peek}, {tid}, 0)", f"ask({detach}, {tid}, 0)")
        self.away.place = "node1"
        self.assertEqual(got, ["(0, 99)", tid, "(-1, 0)", "(-1, 5)", "(0, 99)"])

    def test_what_no_image_carries_keeps_it_at_home(self) -> None:
        calls = {"time namespace": f"unshare({CLONE_NEWUSER | CLONE_NEWTIME})",
                 "pid namespace": f"unshare({CLONE_NEWUSER | CLONE_NEWPID})",
                 "network namespace": f"unshare({CLONE_NEWUSER | CLONE_NEWNET})",
                 "setarch -X": "personality(0x400000)",
                 "PR_SET_TSC": "prctl(26, 2)"}
        if "Seccomp:\t0" in Path("/proc/self/status").read_text():
            calls["modify_ldt"] = "modify_ldt(1, (ctypes.c_uint * 4)(0, 0, 4096, 1), 16)"
        for reason, call in calls.items():
            worker = self.worker()
            # It answers by itself, because the way to its next step reads the clock.
            step = rf"os.write(1, b'%d\n' % ctypes.CDLL(None).{call}); signal.pause()"
            self.assertGreaterEqual(worker.run(step), 0, call)
            self.assertIn(reason, refusal(worker.pid))

    def test_a_guest_that_executes_a_program_without_the_library_is_at_home_and_can_move(self) -> None:
        self.away.send("os.execve('/bin/sh', ['sh', '-c', 'echo []; read line'], {'OMIG_DIR': os.environ['OMIG_DIR']})")
        self.away.receive()
        self.away.place = "node1"
        until(lambda: self.away.counts()["where"] == "home")
        self.assertIn("read line", self.away.counts()["command"])
        self.away.move("node3")


if __name__ == "__main__":
    unittest.main()
