#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""Guard regions on a node that behaves as if its kernel had none."""
import errno
import os
import platform
import re
import subprocess
import unittest

import support
from moves_test import environment
from support import ROOT, Lab

SUBJECT = os.environ.get("OMIG_STACK_GUARDS", str(ROOT / "build/tests/large/stack-guards"))


@unittest.skipIf([int(part) for part in re.findall(r"\d+", platform.release())] < [6, 16], "needs Linux 6.16")
class OlderKernel(unittest.TestCase):
    def setUp(self) -> None:
        self.lab = self.enterContext(Lab(2))
        self.lab.stop_homed(2)
        with environment(OMIG_NO_GUARD_REGIONS="1"):
            self.lab.restart_homed(2)
        self.process = self.lab.start(1, "prlimit", "--core=0", SUBJECT, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def ask(self, command: str) -> tuple[int, str]:
        """Also returns where the program is afterwards."""
        assert self.process.stdout
        print(command, file=self.process.stdin, flush=True)
        return int(self.process.stdout.readline()), self.lab[1].omctl("where", self.process.pid).stdout.strip()

    def test_only_a_programs_own_guards_keep_it_away(self) -> None:
        self.assertEqual(self.ask("threads"), (0, "node1"))
        for node in ("node2", "node1", "node2"):
            self.lab[1].omctl("migrate", self.process.pid, node)
            self.assertEqual(self.ask("faults"), (3, node))
        self.assertEqual(self.ask("library"), (errno.EINVAL, "node2"))
        self.assertEqual(self.ask("own"), (0, "node1"))
        self.assertIn("need Linux 6.13", self.lab[1].omctl("migrate", self.process.pid, "node2", check=False).stderr)


if __name__ == "__main__":
    support.main()
