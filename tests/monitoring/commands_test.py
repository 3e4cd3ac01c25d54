#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""`omctl check` and the progress line, against a stand-in for homed that can report any state."""
import json
import os
import re
import select
import subprocess
import tempfile
import threading
import unittest
from collections.abc import Iterator

import support
from support import LIMIT_S, OMCTL, FakeHomed, Json, Node, node_entry

# From the Monitoring Plugins' guidelines: 'label'=value[UOM];[warn];[crit];[min];[max]
PLUGIN_LINE = re.compile(r"OMIG (OK|WARNING|CRITICAL|UNKNOWN) - [^|\n]+( \|( \w+=[\d.]+%?(;[\d.]*){3,4})+)?\n")


class Check(unittest.TestCase):
    def setUp(self) -> None:
        self.nodes = [node_entry(number) for number in (1, 2, 3)]
        self.homed = self.enterContext(FakeHomed(self.nodes))

    def check(self, status: int, *options: str, node: Node | None = None) -> str:
        done = (node or self.homed).omctl("check", *options, check=False)
        line = PLUGIN_LINE.fullmatch(done.stdout)
        assert line, done
        self.assertEqual((done.returncode, line[1]), (status, ["OK", "WARNING", "CRITICAL", "UNKNOWN"][status]), done)
        return done.stdout

    def test_a_healthy_cluster_has_performance_data(self) -> None:
        self.assertEqual(self.check(0), "OMIG OK - all 3 nodes are up | nodes_up=3;;;0;3 nodes_down=0;0;0;0;3 "
                                        "load=0.25;4;16;0 memory=25%;90;97;0;100 guests=0;;;0\n")

    def test_a_node_that_is_down_is_named(self) -> None:
        self.nodes[2]["state"] = "down"
        self.assertIn("- node3 is down | nodes_up=2;", self.check(2))
        self.assertIn("node3 is down", self.check(1, "--down-critical", "1"))
        self.assertIn("node3 is down", self.check(0, "--down-critical", "1", "--down-warning", "1"))
        self.assertIn("node2 is up", self.check(0, "--node", "2"))
        self.check(2, "-H", "node3")
        self.check(3, "--node", "node4")

    def test_a_lost_node_is_down_until_it_is_forgotten(self) -> None:
        self.homed.answers["nodes"]["lost"] = [{"id": 9, "name": "node9", "endpoint": "192.0.2.9:7946"}]
        self.assertIn("node9 is down", self.check(2))
        self.assertRegex(self.homed.omctl("nodes").stdout, r"node9 +192.0.2.9:7946 +down")
        self.nodes[2]["state"] = "down"
        self.homed.answers["nodes"].update(lost=[], forgotten=["node3"])
        self.assertIn("all 2 nodes are up", self.check(0))

    def test_a_value_above_a_threshold_raises_the_alarm(self) -> None:
        self.nodes[1].update(runnable=8.0, free_bytes=2 << 30)
        self.check(0, "-w", "2", "--memory-warning", "75")
        self.assertIn("node2 has a load of 2.0 per CPU", self.check(1, "-w", "1.9"))
        self.assertIn("load=2;1;1.5;", self.check(2, "-w", "1", "-c", "1.5"))
        self.assertIn("node2 uses 75% of its memory", self.check(1, "--memory-warning", "74"))
        self.assertIn("- node2 uses 75% of its memory, node2 has", self.check(2, "--memory-critical", "74", "-w", "1"))

    def test_a_default_gives_way_to_a_chosen_threshold(self) -> None:
        self.nodes[2]["state"] = "down"
        self.assertIn("nodes_down=1;1;;", self.check(0, "--down-warning", "1"))
        self.nodes[1]["state"] = "down"
        self.check(1, "--down-warning", "1")
        self.assertIn("load=0.25;2;2;", self.check(0, "-H", "1", "-c", "2"))

    def test_thresholds_are_taken_as_for_other_plugins(self) -> None:
        self.assertIn("load=0.25;0.8;4;0 memory=25%;80;97;",
                      self.check(0, "--warning=80%", "--critical=4", "--memory-warning", "80%", "-t", "10s"))
        self.assertIn("--load-warning 10 is above --load-critical 5", self.check(3, "-w", "10", "-c", "5"))
        self.check(3, "--memory-warning", "150")

    def test_a_blocked_node_is_a_warning_unless_its_owner_needs_it(self) -> None:
        self.nodes[1]["accepts"] = False
        self.assertIn("node2 is blocked (omctl resume there)", self.check(1))
        self.check(0, "--blocked-warning", "1")
        self.nodes[1]["owner_busy"] = True
        self.check(0)

    def test_other_faults_are_warnings(self) -> None:
        self.nodes[1]["state"] = "version mismatch"
        self.homed.answers["nodes"]["problems"] = [{"endpoint": "192.0.2.7:7946", "problem": "refused"}]
        self.assertIn("node2 has a version mismatch, 192.0.2.7:7946 cannot be reached (refused)", self.check(1))

    def test_the_line_stays_one_short_line(self) -> None:
        self.nodes[1].update(name="a|b\n\x1b[2J<i>", state="down")
        self.nodes += [node_entry(number, state="down") for number in range(4, 1001)]
        line = self.check(2)
        self.assertIn("- a?b??[2J?i? is down, node4 is down", line)
        self.assertIn("and 993 more", line)

    def test_json_lists_every_fault(self) -> None:
        self.nodes[1]["state"] = "down"
        report = json.loads(self.homed.omctl("check", "--json", check=False).stdout)
        self.assertEqual(report["faults"], [{"node": "node2", "state": "CRITICAL", "text": "node2 is down"}])
        self.assertEqual((report["status"], report["measurements"]["nodes_up"]), (2, 2))

    def test_a_missing_or_silent_homed_is_critical(self) -> None:
        nobody = Node(self.enterContext(tempfile.TemporaryDirectory()))
        self.assertIn(f"homed is not running on {os.uname().nodename}", self.check(2, node=nobody))
        self.homed.answers["nodes"] = lambda _: []
        self.assertIn("does not answer", self.check(2, "--timeout", "1"))

    def test_a_wrong_command_line_is_unknown(self) -> None:
        for options in (["--unheard-of"], ["-w", "high"], ["-w", "nan"], ["-c", "-1"], ["-t", "0"]):
            self.check(3, *options)


class Progress(unittest.TestCase):
    """The stand-in answers only after the test has seen the line."""

    def setUp(self) -> None:
        self.homed = self.enterContext(FakeHomed())
        self.seen = threading.Event()
        self.addCleanup(self.seen.set)
        self.homed.answers.update(migrate=self.work, bring=self.work, expel=self.work, transfers={"transfers": [
            {"pid": 7, "to": "node\x1b2", "total_bytes": 400 << 20, "done_bytes": 100 << 20},
            {"pid": 8, "to": "node3", "total_bytes": 100 << 20, "done_bytes": 900 << 20}]})

    def work(self, request: Json) -> Iterator[Json]:
        if request["op"] != "migrate":
            yield {"progress": {"moved": 3, "left": 2}}
        self.seen.wait(LIMIT_S)
        yield {"moved": 5}

    def on_terminal(self, awaited: str, *words: str) -> str:
        """Returns all that the command has written to stderr."""
        ours, theirs = os.openpty()
        self.addCleanup(os.close, ours)
        with subprocess.Popen([OMCTL, *words], env=self.homed.env, stdout=subprocess.DEVNULL, stderr=theirs) as command:
            os.close(theirs)
            shown = ""
            while select.select([ours], [], [], LIMIT_S)[0]:
                try:
                    shown += os.read(ours, 4096).decode()
                except OSError:
                    break
                if awaited in shown:
                    self.seen.set()
        self.assertEqual(command.returncode, 0)
        self.assertIn(awaited, shown)
        return shown

    def test_migrate_shows_its_own_move_and_erases_the_line(self) -> None:
        shown = self.on_terminal("[###         ] about 25% of 400 MiB", "migrate", "7", "balance")
        self.assertRegex(shown, r"\rmigrate: process 7 to node\?2, [1-9]\d* s \[")
        self.assertRegex(shown, r"\r {50,}\r$")

    def test_bring_and_expel_show_all_moves(self) -> None:
        for command in ("bring", "expel"):
            self.seen.clear()
            shown = self.on_terminal("about 40% of 500 MiB", command)
            self.assertRegex(shown, rf"\r{command}: 3 moved, 2 left, [1-9]\d* s")
            self.assertNotIn(", 0 s", shown)

    def test_an_older_homed_gives_the_time_alone(self) -> None:
        del self.homed.answers["transfers"]
        self.assertNotIn("MiB", self.on_terminal(" s", "migrate", "7", "node2"))

    def test_nothing_is_shown_without_a_terminal(self) -> None:
        pipe = subprocess.PIPE
        with subprocess.Popen([OMCTL, "expel"], env=self.homed.env, stdout=pipe, stderr=pipe) as piped:
            support.wait_for("its request", lambda: self.homed.asked("expel"))
            # By the time that a later command shows its line, the first would have shown its own.
            self.on_terminal("MiB", "bring")
            self.assertEqual(piped.communicate(), (b"5 sent home\n", b"block is on: no guest may come, also after a "
                                                   b"restart; to undo: omctl resume\n"))


if __name__ == "__main__":
    support.main()
