#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""The file cache under AppArmor and SELinux. This loads policies, so tools/dev.d/machines runs it in its machines."""
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "system" / "cache"))
from workers import Worker  # noqa: E402

AWAY = "node1"
LOOKUPS = "[stat('plain') for _ in range(100)] and None"
RULES = "file, capability, network, signal, ptrace, unix, deny /**/denied r,"
PROFILES = f"""
profile idle flags=(unconfined) {{}}
profile confined flags=(attach_disconnected) {{ {RULES} }}
profile complaining flags=(attach_disconnected, complain) {{ {RULES} }}
"""


def output(*words: str) -> str:
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, check=False).stdout


class Labels(unittest.TestCase):
    """Each subclass has a label that confines nothing, and the label "confined", which may not read "denied"."""

    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in ("plain", "denied"):
            (self.folder / name).write_text(name)
        self.worker = Worker(self.folder)
        self.addCleanup(self.worker.close)

    def change_to(self, label: str) -> str:
        return f"with open('/proc/self/attr/current', 'w') as label: label.write('{self.CHANGE.format(label)}')"

    def leave_under(self, label: str) -> None:
        self.assertEqual(self.worker.run(self.change_to(label)), ["None"])
        self.worker.move(AWAY)
        self.addCleanup(self.worker.check_place)
        self.worker.run(LOOKUPS)

    def test_a_label_that_confines_nothing_keeps_the_cache(self) -> None:
        self.leave_under(self.UNCONFINED)
        self.assertLess(self.worker.calls_home_for(LOOKUPS), 50)

    def test_a_label_holds_away_and_commands_say_that_the_cache_is_off(self) -> None:
        self.leave_under("confined")
        self.assertEqual(self.worker.run("cat('denied')"), ["EACCES"])
        module = type(self).__name__
        self.assertIn(module, output("omctl", "why", str(self.worker.pid)))
        self.assertRegex(output(*self.RUN_CONFINED, "omctl", "doctor"), f"no file cache.*{module}")

    def test_a_label_that_is_taken_while_away_holds(self) -> None:
        self.worker.move(AWAY)
        self.assertNotIn("EACCES", self.worker.run(*["cat('denied')"] * 3))
        self.assertEqual(self.worker.run(self.change_to("confined"), "cat('denied')"), ["None", "EACCES"])


class AppArmor(Labels):
    CHANGE, UNCONFINED, RUN_CONFINED = "changeprofile {}", "idle", ("aa-exec", "-p", "confined")

    @classmethod
    def setUpClass(cls) -> None:
        subprocess.run(["mount", "-t", "securityfs", "none", "/sys/kernel/security"], check=True)
        subprocess.run(["apparmor_parser", "--skip-cache", "--replace"], input=PROFILES, text=True, check=True)

    def test_a_profile_in_complain_mode_keeps_its_deny_rules(self) -> None:
        self.leave_under("complaining")
        self.assertEqual(self.worker.run("cat('denied')"), ["EACCES"])


class SELinux(Labels):
    CHANGE, UNCONFINED = "u:r:{}_t:s0", "unconfined"
    RUN_CONFINED = ("sh", "-c", 'printf u:r:confined_t:s0 >/proc/self/attr/exec && exec "$@"', "sh")

    @classmethod
    def setUpClass(cls) -> None:
        subprocess.run(["mount", "-t", "selinuxfs", "none", "/sys/fs/selinux"], check=True)
        with tempfile.TemporaryDirectory() as folder:
            subprocess.run(["secilc", "-o", "policy", Path(__file__).with_suffix(".cil")], cwd=folder, check=True)
            Path("/sys/fs/selinux/load").write_bytes(Path(folder, "policy").read_bytes())
        Path("/sys/fs/selinux/enforce").write_text("1")

    def setUp(self) -> None:
        super().setUp()
        os.setxattr(self.folder / "denied", "security.selinux", b"u:object_r:denied_t:s0")


del Labels  # Only its subclasses can run.

if __name__ == "__main__":
    unittest.main()
