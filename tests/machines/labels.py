#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""The file cache under AppArmor. This loads profiles, so tools/dev.d/machines runs it in a virtual machine."""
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
profile enforcing flags=(attach_disconnected) {{ {RULES} }}
profile complaining flags=(attach_disconnected, complain) {{ {RULES} }}
"""


def change_to(profile: str) -> str:
    return f"with open('/proc/self/attr/current', 'w') as label: label.write('changeprofile {profile}')"


def output(*words: str) -> str:
    return subprocess.run(words, stdout=subprocess.PIPE, text=True, check=False).stdout


class Labels(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        subprocess.run(["mount", "-t", "securityfs", "none", "/sys/kernel/security"], check=True)
        subprocess.run(["apparmor_parser", "--skip-cache", "--replace"], input=PROFILES, text=True, check=True)

    def setUp(self) -> None:
        folder = self.enterContext(tempfile.TemporaryDirectory())
        for name in ("plain", "denied"):
            Path(folder, name).write_text(name)
        self.worker = Worker(folder)
        self.addCleanup(self.worker.close)

    def leave_under(self, profile: str) -> None:
        self.assertEqual(self.worker.run(change_to(profile)), ["None"])
        self.worker.move(AWAY)
        self.addCleanup(self.worker.check_place)
        self.worker.run(LOOKUPS)

    def test_a_label_that_confines_nothing_keeps_the_cache(self) -> None:
        self.leave_under("idle")
        self.assertLess(self.worker.calls_home_for(LOOKUPS), 50)

    def test_a_profile_holds_away_and_commands_say_that_the_cache_is_off(self) -> None:
        self.leave_under("enforcing")
        self.assertEqual(self.worker.run("cat('denied')"), ["EACCES"])
        self.assertIn("AppArmor", output("omctl", "why", str(self.worker.pid)))
        self.assertRegex(output("aa-exec", "-p", "enforcing", "omctl", "doctor"), "no file cache.*AppArmor")

    def test_a_profile_in_complain_mode_keeps_its_deny_rules(self) -> None:
        self.leave_under("complaining")
        self.assertEqual(self.worker.run("cat('denied')"), ["EACCES"])

    def test_a_profile_that_is_entered_while_away_holds(self) -> None:
        self.worker.move(AWAY)
        self.worker.run(*["cat('denied')"] * 3)
        self.assertEqual(self.worker.run(change_to("enforcing"), "cat('denied')"), ["None", "EACCES"])


if __name__ == "__main__":
    unittest.main()
