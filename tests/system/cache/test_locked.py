# SPDX-License-Identifier: Apache-2.0
"""A program with a pool of locked memory moves until it uses that pool."""
import unittest

from workers import Case, Worker, forced_returns, homed

LOCKED = "[line for line in open('/proc/self/status') if 'VmLck' in line]"


class LockedPool(Case):
    def setUp(self):
        super().setUp()
        self.away = Worker(self.root)  # This one may come home by itself.
        self.addCleanup(self.away.close)
        results = self.once("pool = mmap.mmap(-1, 16384, mmap.MAP_PRIVATE); pool[:2] = (16376).to_bytes(2, 'little')",
                            "at = ctypes.byref(ctypes.c_char.from_buffer(pool))", "ctypes.CDLL(None).mlock(at, 16384)")
        self.assertEqual(results[-1], "0")
        self.away.move("node2")

    def test_it_stays_locked_and_keeps_its_bytes(self):
        for node in ("node3", "home", "node2", "home"):
            self.assertIn("16 kB", self.once(LOCKED)[0])
            self.away.move(node)
        self.once(LOCKED, "pool[:]")

    def test_a_secret_brings_it_home_for_good(self):
        self.once("pool[8:11] = b'key'", "pool[:16]", LOCKED)
        self.assertIn("locked memory", forced_returns(self.away.pid)[0])
        self.assertIn("locked memory", homed({"op": "migrate", "pid": self.away.pid, "to": "node2"})["reason"])

    def test_a_child_has_its_own(self):
        self.once("if os.fork() == 0: pool[0] += 1; os._exit(pool[0])", "os.wait()[1]")
        self.away.check_place()
        self.once("pool[0]")

    def test_it_is_wiped_from_away(self):
        # This is memset: mov %esi,%eax; mov %rdx,%rcx; rep stosb; ret
        self.once("code = mmap.mmap(-1, 4096, mmap.MAP_PRIVATE, 7); code[:8] = bytes.fromhex('89f04889d1f3aac3')",
                  "ctypes.CFUNCTYPE(None)(ctypes.addressof(ctypes.c_char.from_buffer(code)))(at, 255, 16384)")
        self.away.check_place()
        self.once("pool[:]")

    def test_it_is_unmapped_from_away(self):
        self.once("del at; pool.close()", LOCKED)
        self.away.move("home")
        self.once(LOCKED)


if __name__ == "__main__":
    unittest.main()
