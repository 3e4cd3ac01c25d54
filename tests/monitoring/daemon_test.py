#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""What homed records, counts and tells, in a real lab."""
import json
import os
import re
import signal
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

import support
from support import Json, Lab, Web, exchange, wait_for

# Prints its port, and then the path and the body of each request. It never answers the first one.
WEBHOOK = """
import http.server, threading
first = threading.Lock()
class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        print(self.path, self.headers["Content-Type"], body.strip(), flush=True)
        if first.acquire(blocking=False):
            threading.Event().wait()
        self.send_response(204)
        self.end_headers()
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Hook)
print(server.server_port, flush=True)
server.serve_forever()
"""


class WithLab(unittest.TestCase):
    node_count = 3

    def setUp(self) -> None:
        self.lab = self.enterContext(Lab(self.node_count))
        self.home = self.lab[1]
        self.scratch = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def entry(self, observer: int, number: int) -> Json:
        return next(node for node in self.lab[observer].ask("nodes")["nodes"] if node["id"] == number)

    def stays(self, pid: int) -> list[tuple[str, str]]:
        return [(stay["node"], stay["cause"]) for stay in self.home.ask("timeline", pid=pid)["stays"]]

    def listen(self) -> None:
        self.home.omctl("set", "notify_command", f"cat >> {self.scratch}/events")

    def events(self, count: int) -> list[Json]:
        file = self.scratch / "events"
        wait_for(f"{count} events", lambda: file.exists() and file.read_text().count("\n") >= count)
        return [json.loads(line) for line in file.read_text().splitlines()]


class LostNodes(WithLab):
    node_count = 4

    def test_each_event_is_told_once_across_a_restart(self) -> None:
        self.listen()
        roster = self.home.dir / "history/roster"
        wait_for("the whole roster", lambda: roster.exists() and roster.read_bytes().count(b'"name"') == 3)
        self.lab[2].omctl("leave")  # That is no loss.
        self.lab.stop_homed(3)
        self.lab.stop_homed(4)
        self.assertEqual(sorted((each["event"], each["node"], each["observer"]) for each in self.events(2)),
                         [("node_lost", "node3", "node1"), ("node_lost", "node4", "node1")])
        self.home.omctl("nodes", "--forget", "node4")
        self.lab.stop_homed(1)
        self.lab.restart_homed_alone(1)
        self.assertRegex(self.home.omctl("check", check=False).stdout, "CRITICAL - node3 is down.* nodes_down=1;")
        self.assertEqual((self.home.metric("omig_peer_lost"), self.home.metric("omig_peer_lost", peer="node3")), (1, 1))
        self.lab.restart_homed_alone(3)
        self.assertEqual([(each["event"], each["node"]) for each in self.events(3)[2:]], [("node_back", "node3")])
        self.assertIn(" nodes_down=0;", self.home.omctl("check", check=False).stdout)
        self.assertEqual(self.home.omctl("nodes", "--forget", "node3", check=False).returncode, 1)


class Metrics(WithLab):
    def fetch(self, url: str) -> subprocess.CompletedProcess[str]:
        return support.run(*self.lab.on(2, "curl", "--silent", "--fail", "--noproxy", "*", url))

    def test_they_count_what_happens(self) -> None:
        program = self.lab.echo(1)
        moved = json.loads(self.home.omctl("migrate", program.pid, "node2", "--json").stdout)
        self.assertEqual(self.home.metric("omig_moves_total"), 1)
        self.assertEqual(self.home.metric("omig_moves_total", reason="request"), 1)
        self.assertAlmostEqual(self.home.metric("omig_move_freeze_seconds_sum"), moved["freeze_ms"] / 1000)
        self.assertEqual(self.home.metric("omig_move_bytes_total"), moved["bytes"])
        self.assertGreater(self.home.metric("omig_network_transmit_bytes_total"), moved["bytes"])
        self.assertEqual(self.home.metric("omig_processes", location="away"), 1)
        self.assertEqual(self.home.metric("omig_peers", state="up"), 2)
        exchange(program, 100)
        wait_for("the guest's calls", lambda: self.lab[2].metric("omig_guest_calls_total", route="home") >= 200)
        self.assertGreater(self.lab[2].metric("omig_guest_home_wait_seconds_total"), 0)
        self.assertEqual(self.lab[2].metric("omig_guests"), 1)
        self.lab[3].omctl("set", "block", "on")
        self.assertEqual(self.home.omctl("migrate", program.pid, "node3", check=False).returncode, 1)
        self.assertEqual(self.home.metric("omig_move_failures_total"), 1)
        self.assertEqual(self.home.metric("omig_move_failures_total", reason="declined"), 1)

        text = self.home.omctl("metrics").stdout
        documented = re.findall(r"^\| `(omig_\w+)`", (support.ROOT / "docs/reference/metrics.md").read_text(), re.M)
        self.assertEqual(sorted(re.findall(r"^# TYPE (\w+)", text, re.M)), sorted(documented))
        self.assertEqual(len(json.loads(self.home.omctl("metrics", "--json").stdout)["metrics"]), len(documented))

    @support.needs("curl")
    def test_they_are_served_only_on_request(self) -> None:
        address = f"{self.lab.address(1)}:7948"
        url = f"http://{address}/metrics"
        self.assertEqual(self.fetch(url).returncode, 7)  # The connection is refused.
        self.home.omctl("set", "metrics", address)
        self.assertIn('omig_node_info{id="1",node="node1",', self.fetch(url).stdout)
        self.assertEqual(self.fetch(f"http://{address}/").returncode, 22)
        for wrong in ("nowhere", "on", "127.0.0.1:0", self.entry(1, 1)["endpoint"]):
            self.assertEqual(self.home.omctl("set", "metrics", wrong, check=False).returncode, 1, wrong)
        self.assertEqual(self.fetch(url).returncode, 0)
        self.lab.stop_homed(1)
        self.lab.restart_homed(1)
        self.assertEqual(self.fetch(url).returncode, 0)
        self.home.omctl("set", "metrics", "off")
        self.assertEqual(self.fetch(url).returncode, 7)
        self.assertNotIn("metrics", (self.home.dir / "settings.json").read_text())


class Events(WithLab):
    def lose_guest(self, *arguments: str) -> int:
        program = self.lab.echo(1, *arguments)
        self.home.omctl("migrate", program.pid, "node2")
        os.kill(wait_for("the guest", lambda: self.lab[2].guest(program.pid))["local_pid"], signal.SIGKILL)
        self.assertEqual(program.wait(), -signal.SIGKILL)
        return program.pid

    def test_a_guest_is_lost_but_a_program_that_ends_is_not(self) -> None:
        self.listen()
        ending, killed = self.lab.echo(1), self.lab.echo(1)
        for program in ending, killed:
            self.home.omctl("migrate", program.pid, "node2")
        ending.communicate()
        killed.kill()
        killed.wait()
        pid = self.lose_guest(f"$(touch {self.scratch}/run)\n'")
        (event,) = self.events(1)
        self.assertEqual((event["event"], event["pid"], event["home"], event["node"]),
                         ("guest_lost", pid, "node1", "node2"))
        self.assertFalse((self.scratch / "run").exists())
        self.assertIn(f"process {pid} of node1 was lost on node2 (perl)", self.home.omctl("log").stdout)
        self.assertEqual(json.loads(self.home.omctl("log", "--events", "--json").stdout)["pid"], pid)
        self.assertEqual(self.home.omctl("log", "--json").stdout, "")
        self.assertIn("a program was lost", self.home.omctl("status", check=False).stdout)
        self.assertEqual(self.home.metric("omig_guests_lost_total"), 1)
        self.assertEqual([stay["pid"] for stay in self.home.ask("timeline")["stays"] if stay.get("lost")], [pid])

    @support.needs("curl")
    def test_receivers_that_hang_delay_neither_homed_nor_later_events(self) -> None:
        with open(self.scratch / "posts", "w") as posts:
            self.lab.start(1, "python3", "-c", WEBHOOK, stdout=posts, stderr=subprocess.DEVNULL)
        port = wait_for("the webhook", lambda: (self.scratch / "posts").read_text().strip())
        self.home.omctl("set", "notify_url", f"http://127.0.0.1:{port}/hook?token={{a,b}}")
        self.home.omctl("set", "notify_command", f"cat >> {self.scratch}/events; exec sleep 600")
        pids = [self.lose_guest()]
        self.events(1)
        pids.append(self.lose_guest())  # This needs homed for a move.
        self.assertEqual([event["pid"] for event in self.events(2)], pids)
        wait_for("the second post", lambda: self.home.metric("omig_notifications_total", result="delivered") == 1)
        lines = (self.scratch / "posts").read_text().splitlines()[1:]
        self.assertEqual([line.split(" ", 2)[:2] for line in lines], [["/hook?token={a,b}", "application/json"]] * 2)
        self.assertEqual([json.loads(line.split(" ", 2)[2]) for line in lines], self.events(2))
        self.assertNotIn("token=", (self.home.dir / "homed.log").read_text())

    def test_a_receiver_that_fails_is_logged(self) -> None:
        for name, wrong in (("notify_url", "ftp://127.0.0.1/"), ("notify_url", 'http://127.0.0.1/"'),
                            ("notify_command", "x" * 2001), ("notify_command", "a\nb")):
            self.assertEqual(self.home.omctl("set", name, wrong, check=False).returncode, 1, wrong)
        self.home.omctl("set", "notify_command", "exit 3")
        self.lose_guest()
        wait_for("the failure", lambda: self.home.metric("omig_notifications_total", result="failed") == 1)
        self.assertIn("notify_command was not told of an event: it ended with status 3",
                      (self.home.dir / "homed.log").read_text())


class History(WithLab):
    def test_it_outlives_homed_and_damage(self) -> None:
        program = self.lab.echo(1)
        self.home.omctl("migrate", program.pid, "node2")
        self.lab[2].omctl("migrate", program.pid, "node3")
        path = [("node1", "birth"), ("node2", "request"), ("node3", "remote")]
        wait_for("the timeline", lambda: self.stays(program.pid) == path)
        first = wait_for("a finished step", lambda: self.home.ask("history", nodes=[2])["nodes"][0]["points"][:-1])[0]
        self.lab.stop_homed(1)
        for file in (self.home.dir / "history").iterdir():
            file.write_bytes(b"garbage" + file.read_bytes() + file.read_bytes()[:20])
        self.lab.restart_homed(1)
        self.assertEqual(self.home.ask("history", nodes=[2])["nodes"][0]["points"][0], first)
        self.assertTrue(self.home.ask("history", nodes=[2], span="day")["nodes"][0]["points"])
        self.home.omctl("migrate", program.pid, "home")
        self.assertEqual(self.stays(program.pid), path + [("node1", "request")])

    def test_disclosure_levels_hold(self) -> None:
        programs = [self.lab.echo(1, f"mark{level}", job=("--disclosure", str(level))) for level in range(4)]
        for program in programs:
            self.home.omctl("migrate", program.pid, "node2")
        web = self.enterContext(Web(self.lab[2]))
        wait_for("the guests", lambda: self.entry(2, 2)["guests"] == 4 and len(web.call("timeline")["stays"]) >= 3)
        for shown in web.call("timeline")["stays"], web.call("state")["guests"]:
            self.assertEqual(sorted((each["pid"], "uid" in each, each["command"] != "-") for each in shown),
                             sorted((each.pid, level >= 2, level == 3) for level, each in enumerate(programs) if level))
        hidden = web.call("process", pid=programs[0].pid, home="node1")
        self.assertEqual((hidden["stays"], hidden.get("why")), ([], None))
        self.assertNotRegex((self.lab[2].dir / "history/timeline").read_text(errors="replace"), "mark[012]")
        wait_for("gossip", lambda: self.entry(3, 2).get("guest_homes") == [{"id": 1, "guests": 3}])


class OtherNodes(WithLab):
    def test_they_obey_only_if_their_administrator_allows_it(self) -> None:
        program = self.lab.echo(1)
        self.home.omctl("migrate", program.pid, "node2")
        for action in ("block", "drain"):
            self.assertEqual(self.lab[3].ask("administer", node="node2", action=action)["code"], "not permitted")
        self.assertFalse(self.lab[2].ask("settings")["settings"]["block"])
        self.lab[2].omctl("set", "remote_admin", "on")
        self.assertEqual(self.lab[3].ask("administer", node="node2", action="leave")["code"], "invalid")
        self.assertEqual(self.lab[3].ask("administer", node="node2", action="drain"), {"ok": True, "node": "node2"})
        self.assertTrue(self.lab[2].ask("settings")["settings"]["block"])
        wait_for("its return", lambda: self.home.ask("where", pid=program.pid)["where"] == "home")
        self.lab[3].ask("administer", node="node2", action="unblock")
        self.assertFalse(self.lab[2].ask("settings")["settings"]["block"])


@unittest.skipUnless(os.geteuid() == 0, "needs root to slow the lab's network down")
class Transfers(unittest.TestCase):
    def test_a_long_move_tells_how_far_it_is_in_both_directions(self) -> None:
        lab = self.enterContext(Lab(2, "--rate", "100"))
        program = lab.echo(1, setup="$big = 'x'; $big x= 24 << 20;")
        for target in ("node2", "node1"):
            with subprocess.Popen([support.OMCTL, "migrate", str(program.pid), target], env=lab[1].env) as move:
                seen = []
                while move.poll() is None:
                    seen += [each for each in lab[1].ask("transfers")["transfers"] if "total_bytes" in each]
                    time.sleep(0.02)
            self.assertEqual((move.returncode, {each["to"] for each in seen}), (0, {target}))
            done = [each["done_bytes"] for each in seen]
            self.assertEqual(done, sorted(done))
            self.assertTrue(any(0 < each["done_bytes"] < each["total_bytes"] for each in seen), seen)
            self.assertLess(max(done), 2 * seen[-1]["total_bytes"])
        self.assertEqual(lab[1].ask("transfers")["transfers"], [])


if __name__ == "__main__":
    support.main()
