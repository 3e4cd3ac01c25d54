#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""What omctl prints about processes."""
import json
import re
import subprocess
import unittest

import support
from support import FakeHomed, Lab, Web, node_entry, wait_for

HOSTILE = "a\x1b[2J\nb\x7f\u009b\u202e\u2066ü"
SHOWN = "a?[2J?b?" + "??" + "???" + "???" + "ü"
MOVE = {"seq": 1, "at_ms": 1000, "pid": 7, "home": "node1", "command": "/bin/job -o /tmp/x", "from": "node1",
        "to": "node2", "cause": "push", "reason": "relief 1.00", "ok": True, "outcome": "moved", "freeze_ms": 2.5}


def using_mib(count: int) -> str:
    return f"vec($memory, {count} << 20, 8) = 1; $memory =~ tr/\\0/x/;"


def assert_harmless(test: unittest.TestCase, text: str) -> None:
    test.assertNotRegex(text, "[\x1b\x7f\u009b\u202e\u2066]|\nb(?!lock)")


class WithStandIn(unittest.TestCase):
    def setUp(self) -> None:
        self.homed = self.enterContext(FakeHomed())

    def test_no_command_passes_control_characters(self) -> None:
        texts = dict.fromkeys(["node", "home", "command", "reason", "outcome", "summary", "decision", "last_refusal",
                               "came_home_for", "locked_to", "founder", "problem", "name"], HOSTILE)
        process, move = {"pid": 7, **texts}, {**MOVE, **texts, "ok": False}
        self.homed.answers = {
            "ps": {**texts, "processes": [process], "guests": [process]}, "where": texts, "cluster": texts,
            "nodes": {"nodes": [node_entry(1, name=HOSTILE)], "problems": [texts]}, "log": {"moves": [move]},
            "why": {**process, "can_move": True, "last_move": move}, "migrate": {**texts, "ok": False},
            "expel": {"ended": [process]}, "leave": texts, "settings": {"settings": {"notify_command": HOSTILE}}}
        for command in ("ps", "where 7", "why 7", "why -v 7", "log", "log -v", "nodes", "migrate 7 home", "expel",
                        "leave", "set", "cluster status"):
            done = self.homed.omctl(*command.split(), check=False)
            self.assertIn(SHOWN, done.stdout + done.stderr, command)
            assert_harmless(self, done.stdout + done.stderr)
            line = self.homed.omctl(*command.split(), "--json", check=False).stdout
            self.assertIn(json.dumps(HOSTILE), json.dumps(json.loads(line)), command)
            assert_harmless(self, line)
        for words in (["top", "--once"], ["completion", "nodes"], ["completion", "processes"], [HOSTILE],
                      ["ps", HOSTILE]):
            done = self.homed.omctl(*words, check=False)
            self.assertIn("a?[2J", done.stdout + done.stderr, words)
            assert_harmless(self, done.stdout + done.stderr)
        web = self.enterContext(Web(self.homed, stderr=subprocess.DEVNULL))
        self.assertEqual(web.call("state")["guests"][0]["command"], SHOWN)

    def test_why_says_what_its_figures_of_calls_are(self) -> None:
        self.homed.answers["why"] = {"pid": 7, "can_move": True, "calls": 9000, "calls_local": 0, "home_wait_ms": 1500,
                                     "figures": {"calls_per_s": 0, "calls_counted": False}}
        self.assertRegex(self.homed.omctl("why", "-v", 7).stdout,
                         r"need home +not counted(.*\n)+time in those calls +1.50 s, including")

    def test_log_has_a_short_line_for_each_move_and_the_formula_on_request(self) -> None:
        self.homed.answers["log"] = {"moves": [MOVE, {**MOVE, "ok": False, "outcome": "it has ended", "times": 3}]}
        self.assertEqual([line.split(None, 2)[2] for line in self.homed.omctl("log").stdout.splitlines()],
                         ["job (7) node1 -> node2: it should finish sooner there",
                          "job (7) node1 -> node2 failed 3 times: it has ended"])
        self.assertIn("\n    push: relief 1.00; frozen for 2.5 ms\n", self.homed.omctl("log", "--verbose").stdout)

    def test_why_has_a_sentence_for_the_answers_of_the_first_release(self) -> None:
        self.homed.answers["why"] = {"pid": 7, "can_move": False, "reason": "locked memory"}
        self.assertEqual(self.homed.omctl("why", 7).stdout, "Process 7 cannot move: locked memory.\n")


class InALab(unittest.TestCase):
    def setUp(self) -> None:
        self.lab = self.enterContext(Lab(2))
        self.home, self.visited = self.lab[1], self.lab[2]

    def test_a_guest_is_listed_when_migrate_returns(self) -> None:
        for _ in range(8):
            program = self.lab.echo(1)
            self.assertTrue(self.home.ask("migrate", pid=program.pid, to="node2")["ok"])
            self.assertIsNotNone(self.visited.guest(program.pid))

    def test_ps_shows_the_memory_of_the_guest_on_both_nodes(self) -> None:
        program = self.lab.echo(1, setup=using_mib(64))
        self.home.omctl("migrate", program.pid, "node2")
        for node in self.home, self.visited:
            table = node.omctl("ps").stdout
            shown = re.search(rf"^ *{program.pid} .*? (\d+)M ", table, re.MULTILINE)
            self.assertTrue(shown and 64 <= int(shown[1]) < 96, table)

    def test_a_guests_arguments_are_text_in_ps_and_the_log(self) -> None:
        program = self.lab.echo(1, HOSTILE, setup=using_mib(4) + "$0 = shift;")
        self.home.omctl("migrate", program.pid, "node2")
        tables = [node.omctl("ps").stdout for node in (self.home, self.visited)]
        self.visited.omctl("set", "guest_mb", 1)
        wait_for("its return", lambda: self.visited.ask("log")["moves"])
        for text in *tables, self.visited.omctl("log", "-v").stdout, (self.visited.dir / "homed.log").read_text():
            self.assertRegex(text, r"a.\[2J.b")
            assert_harmless(self, text)

    def test_log_honours_the_disclosure_level(self) -> None:
        programs = [self.lab.echo(1, job=("--disclosure", str(level)), setup=using_mib(4)) for level in range(4)]
        for program in programs:
            self.home.omctl("migrate", program.pid, "node2")
        self.visited.omctl("set", "guest_mb", 1)
        wait_for("their return", lambda: (self.visited.dir / "homed.log").read_text().count("node1: moved") == 4)
        moves = [json.loads(line) for line in self.visited.omctl("log", "--json").stdout.splitlines()]
        self.assertEqual({move["pid"]: move["command"][:4] for move in moves},
                         {programs[1].pid: "-", programs[2].pid: "-", programs[3].pid: "perl"})

    def test_why_leads_with_one_sentence(self) -> None:
        program = self.lab.echo(1)
        for node in "node1", "node2":
            self.home.omctl("migrate", program.pid, node)
            sentence = f"Process {program.pid} can move, but stays on {node}: automatic moves are off there " \
                       "(omctl set balance on).\n"
            self.assertEqual(self.home.omctl("why", program.pid).stdout, sentence)
            self.assertRegex(self.home.omctl("why", "--verbose", program.pid).stdout,
                             rf"(?s)^{re.escape(sentence)}\npolicy +omig\n.*\nNODE +LOAD .*\n{node} +\d")

    def test_a_question_does_not_adopt_a_process(self) -> None:
        program = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=self.home.env)
        self.addCleanup(support.end, program)
        support.exchange(program)
        self.assertIn("can move, but only by `omctl migrate`", self.home.omctl("why", program.pid).stdout)
        self.assertEqual(self.home.omctl("where", program.pid).stdout, "node1\n")
        self.assertTrue(self.home.ask("decay", pid=program.pid)["ok"])
        self.assertEqual(self.home.ask("ps")["processes"], [])
        self.home.omctl("migrate", program.pid, "home")
        self.assertEqual([each["pid"] for each in self.home.ask("ps")["processes"]], [program.pid])


if __name__ == "__main__":
    support.main()
