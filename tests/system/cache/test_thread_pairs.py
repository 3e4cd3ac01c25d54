# SPDX-License-Identifier: Apache-2.0
"""What omig does for one thread must neither show to another nor undo its changes."""
import os
import random
import unittest

from thread_pairs import CHECKS, looks_for
from workers import Case


class PairCase(Case):
    def setUp(self):
        super().setUp()
        self.once("from thread_pairs import failed_turns")

    def check(self, check, look, turns):
        self.assertEqual(self.once(f"failed_turns({check!r}, {look!r}, {turns})"), ["0"])


class ThreadRaces(PairCase):
    def test_a_late_description_brings_no_old_flags(self):
        self.check("blocking", "news", 150)
        self.check("appending", "fstat", 150)

    def test_the_link_of_a_new_thread_takes_no_number(self):
        self.check("lowest_number", "thread", 200)
        self.check("chosen_number", "thread", 400)

    def test_a_new_thread_leaves_the_limit_alone(self):
        self.check("limit", "thread", 400)

    def test_reading_the_ledger_takes_no_number(self):
        self.check("lowest_number", "usage", 400)

    def test_a_blocked_open_holds_up_no_new_thread(self):
        self.once("import threading", "fifo = f'fifo{os.getpid()}'", "os.mkfifo(fifo)",
                  "reader = threading.Thread(target=cat, args=[fifo])", "reader.start()")
        self.check("size", "thread", 20)
        self.once("os.close(os.open(fifo, os.O_WRONLY))", "reader.join()")


class RandomThreadPairs(PairCase):
    def test_each_check_with_some_look(self):
        seed = int(os.environ.get("OMIG_TEST_SEED") or random.randrange(1 << 30))
        print(f"OMIG_TEST_SEED={seed}", flush=True)
        chance = random.Random(seed)
        for check in CHECKS:
            self.check(check, chance.choice(looks_for(check)), 30)


if __name__ == "__main__":
    unittest.main()
