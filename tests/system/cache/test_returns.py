# SPDX-License-Identifier: Apache-2.0
"""How often a guest waits for its home on the way there."""
import re
import unittest
from pathlib import Path

from workers import Case

MAPPINGS = """
area = mmap.mmap(-1, 2000 * 4096, mmap.MAP_PRIVATE)
start = ctypes.addressof(ctypes.c_char.from_buffer(area))
for page in range(0, 2000, 2):
    if page % 20 == 0: area[page * 4096] = page // 20 + 1
    ctypes.CDLL(None).mprotect(ctypes.c_void_p(start + page * 4096), 4096, mmap.PROT_READ)
def rights(): return [line.split()[1] for line in open('/proc/self/maps')
                      if start < int(line.split('-')[0], 16) < start + len(area)]
"""


class Returns(Case):
    def sleeps_at_home(self):
        status = Path(f"/proc/{self.away.pid}/status").read_text()
        return int(re.findall(r"\nvoluntary_ctxt_switches:\s*(\d+)", status)[0])

    def test_many_mappings_take_few_round_trips(self):
        self.once(MAPPINGS)
        before = self.sleeps_at_home()
        self.away.move("home")
        self.assertLess(self.sleeps_at_home() - before, 500)
        self.once("area[::4096]", "rights()")


if __name__ == "__main__":
    unittest.main()
