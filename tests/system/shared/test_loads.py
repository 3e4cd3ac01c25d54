# SPDX-License-Identifier: Apache-2.0
"""Loads from remote memory that travel with the step before them. These tests run on node 1 of a lab."""
import json
import os
import unittest

from tests.system.ordinary.test_ordinary import OMCTL, run
from tests.system.shared.test_shared import SharedCase, where


class PrefetchedLoads(SharedCase):
    def setUp(self) -> None:
        super().setUp()
        self.start_mapper("import queue, threading")

    def tearDown(self) -> None:
        self.assertEqual(where(self.process.pid), "node2", self.reason())

    def waits(self) -> int:
        waits = json.loads(run(OMCTL, "why", self.process.pid, "--json")[1])["waits"]
        return sum(wait["count"] for wait in waits if wait["call"] == "shared memory")

    def assert_counts_up(self, steps: str) -> None:
        self.assertEqual(self.value(f"[({steps}, memory[0])[-1] for n in range(40)]"), str(list(range(40))))

    def test_they_cost_no_waits_of_their_own(self) -> None:
        """A value lasts only 10 ms, so a busy machine has to fetch some again."""
        self.tell("for _ in range(30): memory[0] = 1; memory[8], memory[16]; os.getppid(); memory[24], memory[32]")
        self.assertIn(self.waits(), range(30, 3 * 30))

    def test_they_follow_a_call_that_blocks(self) -> None:
        here = self.map_here()
        self.send("for _ in range(40): os.write(1, b'%d\\n' % memory[0]); os.read(0, 1)")
        for number in range(40):
            self.assertEqual(self.process.stdout.readline(), f"{number}\n")
            here[0] = number + 1
            self.send("")

    def test_they_follow_a_large_reply(self) -> None:
        self.tell("zeros = open('/dev/zero', 'rb', 0)")
        self.assert_counts_up("memory.__setitem__(0, n), zeros.read(300_000)")

    def test_a_move_may_cut_their_call_short(self) -> None:
        for node in ("node3", "node1", "node2"):
            for _ in range(3):
                self.tell("memory[0]")
            self.move(node)

    def test_a_posted_write_ends_them(self) -> None:
        self.assert_counts_up("os.lseek(file.fileno(), 0, 0), memory[9], file.write(bytes([n]))")

    def test_a_store_by_another_thread_ends_them(self) -> None:
        self.tell("orders, done = queue.SimpleQueue(), queue.SimpleQueue()")
        self.tell("serve = lambda: [done.put(memory.__setitem__(0, orders.get())) for _ in range(40)]")
        self.tell("threading.Thread(target=serve).start()")
        self.assert_counts_up("os.getppid(), orders.put(n), done.get()")

    def test_one_that_the_program_leaves_out_cannot_fault(self) -> None:
        self.tell("for size in [4096] * 9 + [0]: libc.truncate(b'data', size); size and memory[0]")
        self.assertEqual(os.path.getsize(self.data), 0)


if __name__ == "__main__":
    unittest.main()
