#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""An administrator's day: settings, notifications, draining and stopping a node, and asking whether all is well."""
import http.server
import json
import os
import shlex
import signal
import subprocess
import threading
import unittest

import support
from lone_homed import LoneHomed, free_address
from support import OMCTL, Json, Lab, Node, wait_for


def settings(node: Node) -> Json:
    return node.ask("settings")["settings"]


def refusal(node: Node, *words: object, status: int = 1) -> str:
    done = node.omctl(*words, check=False)
    assert done.returncode == status, done
    return done.stdout + done.stderr


def run_on_terminal(node: Node) -> str:
    """Returns what `omctl run` says before its program starts."""
    ours, theirs = os.openpty()
    with open(ours) as screen, open(theirs, "w") as terminal:
        subprocess.run([OMCTL, "run", "--", "echo", "end"], env=node.env, stdout=terminal, stderr=terminal, check=True)
        return "".join(iter(screen.readline, "end\n"))


class StatusInPath(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(int(self.path[1:]))
        self.send_header("Location", "/200")
        self.end_headers()


class OneNode(unittest.TestCase):
    def setUp(self) -> None:
        self.node = self.enterContext(LoneHomed("--id", "1", "--listen", free_address()))

    def test_values_have_units_and_the_printed_command_undoes_them(self) -> None:
        before = settings(self.node)
        for name, text, value in (("block", "Yes", True), ("block", "1", True), ("cache", "no", False),
                                  ("guest_mb", "2G", 2048), ("guest_mb", "1.5 GiB", 1536), ("owner_load", "50%", 50),
                                  ("grace", "60s", 60), ("patience", "5min", 300), ("speed", "150%", 1.5),
                                  ("decay", "2s,900,200", {"interval": 2000, "slow": 900, "fast": 200})):
            said = self.node.omctl("set", name, text).stderr
            self.assertEqual(settings(self.node), {**before, name: value})
            self.node.omctl(*shlex.split(said.partition("to undo: omctl ")[2]))
            self.assertEqual(settings(self.node), before)

    def test_a_missing_export_is_pointed_out(self) -> None:
        for name in "mfs_exports", "dfsa":
            said = self.node.omctl("set", name, "/usr:/omig-absent").stderr
            self.assertEqual([line.split()[2] for line in said.splitlines() if "no directory" in line],
                             ["/omig-absent"])
            self.assertEqual(settings(self.node)[name], "/usr:/omig-absent")

    def test_an_error_names_the_type_and_the_unit(self) -> None:
        for name, text, wanted in (("block", "2", "on or off, not"), ("guest_mb", "50%", "MiB"),
                                   ("guest_mb", "1K", "MiB"), ("patience", "2G", "seconds"), ("grace", "on", "seconds"),
                                   ("owner_load", "0.5", "percent"), ("guests", "nan", "a whole number")):
            self.assertIn(wanted, refusal(self.node, "set", name, text, status=2))
        self.assertIn("10 to 100 percent", refusal(self.node, "set", "owner_load", "150%"))
        self.assertIn("no setting blok", refusal(self.node, "set", "blok", "maybe"))

    def test_a_command_is_checked_and_can_be_tried(self) -> None:
        self.assertIn("no receiver is set", refusal(self.node, "notify"))
        for missing in "/no/such/program", "no-such-program -s x", "'/no such/program' x", "/etc/passwd", "./notify":
            self.assertIn("notify_command: ", refusal(self.node, "set", "notify_command", missing))
        self.node.omctl("set", "notify_command", f"LANG=C cat > {self.node.dir}/event")
        self.assertEqual(self.node.omctl("notify").stdout, "notify_command: delivered\n")
        self.assertEqual(json.loads((self.node.dir / "event").read_text())["event"], "test")
        self.node.omctl("set", "notify_command", "exit 7")
        self.assertIn("status 7", refusal(self.node, "notify"))

    def test_a_node_can_be_drained_although_its_settings_cannot_be_stored(self) -> None:
        (self.node.dir / "settings.json.new").mkdir()  # This is in the way, as a full disk would be.
        for command in "expel", "bring", "drain":
            self.assertIn("until homed ends (cannot write", self.node.omctl(command).stderr)
        self.node.omctl("resume")
        self.assertFalse(settings(self.node)["block"])
        self.assertIn("a restart may undo this", self.node.omctl("set", "lstay", "on").stderr)
        self.assertIn("cannot write", refusal(self.node, "set", "cache", "off"))

    @support.needs("curl")
    def test_a_redirect_is_no_delivery(self) -> None:
        server = self.enterContext(http.server.HTTPServer(("127.0.0.1", 0), StatusInPath))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        for code, status, said in (204, 0, "delivered"), (302, 1, "a redirect"), (500, 1, "an error"):
            self.node.omctl("set", "notify_url", f"http://127.0.0.1:{server.server_port}/{code}")
            self.assertIn(said, refusal(self.node, "notify", status=status))

    def test_commands_say_that_nothing_can_move(self) -> None:
        self.assertIn("there is no other node", refusal(self.node, "status"))
        self.assertIn("no other node", self.node.omctl("doctor").stdout.splitlines()[0])
        self.assertRegex(run_on_terminal(self.node), r"^omctl: no other node is up.*\n$")
        self.assertEqual(self.node.omctl("run", "--", "true").stderr, "")
        homed = self.node.ask("ping")["pid"]
        os.kill(homed, signal.SIGSTOP)
        try:
            self.assertRegex(run_on_terminal(self.node), r"^omctl: homed does not answer.*\n$")
        finally:
            os.kill(homed, signal.SIGCONT)
        self.node.omctl("stop")
        self.assertRegex(run_on_terminal(self.node), r"^omctl: no homed is running.*\n$")


class SeveralNodes(unittest.TestCase):
    def setUp(self) -> None:
        self.lab = self.enterContext(Lab(3, balance=True))

    def away(self, home: int, node: int) -> subprocess.Popen[str]:
        program = self.lab.echo(home, job=("--lock",))
        self.lab[home].omctl("migrate", program.pid, node)
        return program

    def problems(self, number: int) -> list[str]:
        found = json.loads(self.lab[number].omctl("status", "--json", check=False).stdout)["problems"]
        return [text for text in found if "of its memory" not in text]  # That depends on the machine.

    def test_a_drained_node_is_reported_until_it_resumes(self) -> None:
        node, programs = self.lab[2], [self.away(1, 2), self.away(2, 3)]
        self.assertEqual((self.problems(2), run_on_terminal(node)), ([], ""))
        done = node.omctl("drain")
        self.assertEqual(done.stdout, "1 brought home, 1 sent home\n")
        self.assertIn("to undo: omctl resume", done.stderr)
        old_pid = node.ask("ping")["pid"]
        self.lab.restart_homed(2)
        self.assertNotEqual(node.ask("ping")["pid"], old_pid)
        self.assertRegex(refusal(node, "status"), r"^Needs attention: .*node2 is blocked.*\n.* is drained\n(.+\n){3}$")
        self.assertIn("keep its programs", run_on_terminal(node))
        wait_for("the warning", lambda: self.problems(1) == ["node2 is blocked (omctl resume there)"])
        self.assertIn("takes guests and lets its programs leave", node.omctl("resume").stdout)
        wait_for("its end", lambda: self.problems(1) + self.problems(2) == [])
        for program in programs:
            support.exchange(program)

    def test_stop_loses_no_program_and_changes_no_setting(self) -> None:
        node, guest, own = self.lab[2], self.away(1, 2), self.away(2, 3)
        before, hosts = settings(node), [file.stem for file in (node.dir / "hosts").iterdir() if file.stem.isdigit()]
        self.assertTrue(hosts and (node.dir / "stores").exists())
        self.assertIn("1 brought home, 1 sent home", node.omctl("stop", "--clear-cache").stdout)
        self.assertIn("no homed", refusal(node, "status"))
        wait_for("the end of its hosts", lambda: not any(os.path.exists(f"/proc/{pid}/exe") for pid in hosts))
        self.assertFalse((node.dir / "stores").exists())
        support.exchange(guest)
        support.exchange(own)
        self.lab.restart_homed(2)
        self.assertEqual(settings(node), before)
        self.lab[1].omctl("migrate", guest.pid, 2)

    def test_stop_refuses_while_a_guest_cannot_go(self) -> None:
        guest = self.away(1, 2)
        guest.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, guest.pid, os.WSTOPPED)
        self.assertIn(f"process {guest.pid} of node1", refusal(self.lab[2], "stop"))
        self.assertFalse(settings(self.lab[2])["block"])
        guest.send_signal(signal.SIGCONT)
        support.exchange(guest)

    def stopped_guest(self) -> subprocess.Popen[str]:
        guest = self.away(1, 2)
        guest.send_signal(signal.SIGSTOP)
        wait_for("its stop", lambda: [each["state"] for each in self.lab[1].ask("ps")["processes"]] == ["T"])
        return guest

    def test_a_stopped_guest_that_is_killed_ends_at_home(self) -> None:
        guest = self.stopped_guest()
        self.lab[2].omctl("expel", "--kill-after", 1)
        self.assertEqual(guest.wait(support.LIMIT_S), -signal.SIGKILL)

    def test_resume_cancels_an_expel(self) -> None:
        guest = self.stopped_guest()
        expel = self.lab.start(2, "omctl", "expel", "--kill-after", "600", stderr=subprocess.PIPE)
        wait_for("its start", lambda: settings(self.lab[2])["block"])
        self.lab[2].omctl("resume")
        self.assertIn("block was turned off", expel.communicate(timeout=support.LIMIT_S)[1])
        guest.send_signal(signal.SIGCONT)
        support.exchange(guest)

    def test_grace_does_not_end_a_guest_for_having_been_stopped(self) -> None:
        def tries() -> list[bool]:
            return [each["ok"] for each in self.lab[2].ask("log")["moves"] if each["cause"] == "limit"]

        busy = self.lab.start(1, "omctl", "run", "--lock", "-n", "2", "--", "perl", "-e", "$x = 'x' x 2e7; 1 while 1")
        wait_for("its memory", lambda: any(each["rss_bytes"] > 2e7 for each in self.lab[2].ask("ps")["guests"]))
        other = self.lab.echo(1, setup="$x = 'x' x 2e7;")
        self.lab[1].omctl("migrate", other.pid, 2)
        busy.send_signal(signal.SIGSTOP)
        wait_for("its stop", lambda: "T" in [each["state"] for each in self.lab[1].ask("ps")["processes"]])
        self.lab[2].omctl("set", "grace", 3)
        self.lab[2].omctl("set", "guest_mb", 15)
        wait_for("the other's return", lambda: True in tries())
        refusal(self.lab[2], "migrate", busy.pid, "home")
        busy.send_signal(signal.SIGCONT)
        wait_for("its return or end", lambda: tries().count(True) == 2 or busy.poll() is not None)
        self.assertIsNone(busy.poll())

    @unittest.skipUnless(os.geteuid() == 0, "needs root to be two users")
    def test_the_timeline_shows_other_users_no_arguments(self) -> None:
        self.away(1, 2)
        # With PR_SET_SECUREBITS it keeps its capabilities, and so can reach root's socket.
        ask = ("import ctypes, os, socket, sys; link = socket.socket(socket.AF_UNIX); ctypes.CDLL(None).prctl(28, 4); "
               "os.setuid(int(sys.argv[2])); link.connect(sys.argv[1] + '/homed.sock'); "
               "link.sendall(sys.argv[3].encode()); print(link.recv(1 << 20))")
        wait_for("its stay", lambda: self.lab[1].ask("timeline")["stays"])
        for uid in 0, 54321:
            said = support.run("python3", "-c", ask, str(self.lab[1].dir), str(uid), '{"op": "timeline"}\n').stdout
            self.assertEqual(("perl" in said, "perl -e" in said), (True, uid == 0), said)

    def test_a_node_may_be_named_by_its_address(self) -> None:
        program = self.lab.echo(1)
        for number in 2, 3, 1:
            address = self.lab.address(number)
            self.lab[1].omctl("migrate", program.pid, address.rpartition(":")[0] or address)
            self.assertEqual(self.lab[1].omctl("where", program.pid).stdout, f"node{number}\n")

    def test_set_all_reaches_the_nodes_that_allow_it(self) -> None:
        self.lab[2].omctl("set", "remote_admin", "on")
        self.lab[2].omctl("set", "guest_mb", 100)
        said = refusal(self.lab[1], "set", "--all", "guest_mb", "2G")
        self.assertIn("node2: guest_mb is now 2048; to undo: omctl set --node node2 guest_mb 100\n", said)
        self.assertIn("node3 takes no orders", said)
        self.assertEqual([settings(self.lab[number])["guest_mb"] for number in (1, 2, 3)], [2048, 2048, 0])
        for name in "notify_command", "notify_url", "metrics", "remote_admin":
            self.assertIn("only on the node itself", refusal(self.lab[1], "set", "--node", 2, name, "off"))

    def test_doctor_leads_with_the_outcome_of_its_moves(self) -> None:
        def doctor(status: int) -> str:
            done = support.run(*self.lab.on(1, "env", "-u", "LD_PRELOAD", "omctl", "doctor"))
            self.assertEqual(done.returncode, status, done)
            return done.stdout

        self.assertRegex(doctor(0), "^omig works here")
        self.lab[2].omctl("drain")
        self.assertRegex(doctor(0), "^omig works with only 1 of 2 other nodes\nFAILED")
        self.lab[3].omctl("set", "remote_admin", "on")
        self.lab[3].omctl("drain")
        wait_for("gossip", lambda: len(self.problems(1)) == 2)
        self.assertRegex(doctor(1), "^omig does not work here: every move.*\nFAILED.*\n"
                         ".*omctl resume on that node\nFAILED.*\n.*omctl set --node node3 block off\n")

    def test_a_busy_program_looks_busy_at_home(self) -> None:
        sleeping = self.away(1, 2)
        busy = self.lab.start(1, "omctl", "run", "--lock", "-n", "2", "--", "perl", "-e", "1 while 1")

        def activity() -> dict[int, tuple[str, str, bool]]:
            return {each["pid"]: (each["node"], each["state"], each["demand"] > 0.5)
                    for each in self.lab[1].ask("ps")["processes"]}

        wait_for("both", lambda: activity() == {busy.pid: ("node2", "R", True), sleeping.pid: ("node2", "S", False)})
        self.lab.stop_homed(2)
        self.assertRegex(self.lab[1].omctl("ps").stdout, rf"{busy.pid} node2 +\?L +- ")

    def test_a_third_node_sees_that_a_guest_is_stopped(self) -> None:
        busy = self.lab.start(1, "omctl", "run", "--lock", "-n", "2", "--", "perl", "-e", "1 while 1")

        def activity() -> list[tuple[str, bool]]:
            listed = json.loads(self.lab[3].omctl("ps", "--all", "--json").stdout)["processes"]
            return [(each["state"], each["demand"] > 0.5) for each in listed if each["node"] == "node2"]

        wait_for("its work", lambda: activity() == [("R", True)])
        busy.send_signal(signal.SIGSTOP)
        wait_for("its stop", lambda: activity() == [("T", False)])
        busy.send_signal(signal.SIGCONT)
        wait_for("more work", lambda: activity() == [("R", True)])

    def test_a_third_node_sees_a_stop_that_meets_a_call_at_home(self) -> None:
        reader = self.away(1, 2)

        def states() -> list[str]:
            listed = json.loads(self.lab[3].omctl("ps", "--all", "--json").stdout)["processes"]
            return [each["state"] for each in listed]

        wait_for("its sleep", lambda: states() == ["S"])
        reader.send_signal(signal.SIGSTOP)
        wait_for("its stop", lambda: states() == ["T"])
        reader.send_signal(signal.SIGCONT)
        wait_for("its sleep", lambda: states() == ["S"])

    def test_ps_all_has_each_process_once(self) -> None:
        places = (1, 1), (1, 2), (2, 1), (2, 2), (2, 3)
        wanted = sorted((self.away(home, node).pid, f"node{home}", f"node{node}") for home, node in places)
        self.lab[3].omctl("migrate", self.lab.echo(3, job=("--disclosure", "1")).pid, "home")

        def listed() -> list[Json]:
            return json.loads(self.lab[1].omctl("ps", "--all", "--json").stdout)["processes"]

        wait_for("all", lambda: sorted((each["pid"], each["home"], each["node"]) for each in listed()) == wanted)
        self.assertEqual({each["command"] for each in listed() if each["home"] != "node1"}, {"perl"})
        self.lab.stop_homed(3)
        self.assertIn("on node3 may be missing", self.lab[1].omctl("ps", "--all").stderr)


@unittest.skipIf(len(os.sched_getaffinity(0)) < 2, "needs two cores")
class PinnedLab(unittest.TestCase):
    def test_a_guest_runs_on_the_core_of_the_visited_node(self) -> None:
        lab = self.enterContext(Lab(2, "--pin", "1"))
        first, second, *_ = sorted(os.sched_getaffinity(0))
        program = lab.echo(1)
        lab[1].omctl("migrate", program.pid, 2)
        guest = wait_for("the guest", lambda: lab[2].guest(program.pid))
        self.assertEqual([os.sched_getaffinity(pid) for pid in (program.pid, guest["local_pid"])], [{first}, {second}])
        self.assertEqual([node["cpus"] for node in lab[1].ask("nodes")["nodes"]], [1, 1])

    @unittest.skipIf(os.geteuid() != 0, "needs root for quotas")
    def test_nodes_with_quotas_take_the_cores_in_turn(self) -> None:
        lab = self.enterContext(Lab(3, "--cpu", "40", "--pin", "1"))
        cores = sorted(os.sched_getaffinity(0))
        self.assertEqual([os.sched_getaffinity(lab.echo(node).pid) for node in (1, 2, 3)],
                         [{cores[turn % len(cores)]} for turn in range(3)])

    def test_too_few_cores_are_an_error(self) -> None:
        self.assertRaisesRegex(AssertionError, "needs 2048 cores", Lab, 2, "--pin", "1024")


if __name__ == "__main__":
    support.main()
