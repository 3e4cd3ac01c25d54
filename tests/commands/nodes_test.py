#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""The names, addresses and stored state of nodes."""
import ctypes
import json
import os
import resource
import shutil
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path

import support
from lone_homed import LoneHomed, free_address
from support import OMCTL, Json, Node, wait_for


def node_options(number: int, listen: str) -> list[str]:
    return ["--id", str(number), "--name", f"n{number}", "--listen", listen]


def view_of(node: Node) -> list[tuple[int, str, str]]:
    return sorted((each["id"], each["endpoint"], each["state"]) for each in node.ask("nodes")["nodes"])


class Settings(unittest.TestCase):
    def setUp(self) -> None:
        self.options = node_options(1, free_address())
        self.homed = self.enterContext(LoneHomed(*self.options))

    def settings(self) -> Json:
        return self.homed.ask("settings")["settings"]

    def stored(self) -> Json:
        return json.loads((self.homed.dir / "settings.json").read_text())

    def test_everything_that_is_listed_can_be_set(self) -> None:
        listed = dict(line.split(None, 1) for line in self.homed.omctl("set").stdout.splitlines())
        self.assertLessEqual({"policy", "balance", "decay"}, listed.keys())
        for name, value in {**listed, "decay": "60,900,205"}.items():
            self.homed.omctl("set", name, value)
        self.assertEqual(self.settings()["decay"], {"interval": 60000, "slow": 900, "fast": 205})

    def test_policy_and_balance_take_effect_and_are_stored(self) -> None:
        self.homed.omctl("set", "policy", "openmosix")
        self.homed.omctl("set", "balance", "Off")
        for _ in range(2):
            self.assertEqual((self.homed.ask("nodes")["nodes"][0]["policy"], self.settings()["balance"]),
                             ("openmosix", False))
            self.homed.restart(*self.options)
        self.assertIn("choose one of home,", self.homed.omctl("set", "policy", "best", check=False).stderr)
        self.homed.ask("policy", name="home")
        self.homed.omctl("set", "block", "on")
        self.assertEqual((self.settings()["policy"], self.stored()["policy"]), ("home", "openmosix"))

    def test_newer_settings_are_stored_only_when_they_are_set(self) -> None:
        newer = {"cache", "remote_admin", "policy", "balance"}
        self.homed.omctl("set", "block", "on")
        self.assertEqual(newer & self.stored().keys(), set())
        self.homed.ask("set", cache=False, remote_admin=True)
        self.homed.restart(*self.options)
        self.assertEqual((self.settings()["cache"], self.settings()["remote_admin"]), (False, True))

    def test_an_overridden_flag_says_how_to_change_the_setting(self) -> None:
        self.homed.ask("set", policy="home", balance=True, speed=2)
        self.homed.restart(*self.options, "--policy", "home", "--speed", "2")
        self.assertNotIn("ignoring", self.homed.log())
        self.homed.restart(*self.options, "--policy", "openmosix", "--no-balance", "--speed", "3")
        for flag, cure in ("--policy openmosix", "policy openmosix"), ("--no-balance", "balance off"), \
                          ("--speed 3", "speed measured"):
            self.assertRegex(self.homed.log(), f"ignoring {flag}, .* run `omctl set {cure}`")
            self.homed.omctl("set", *cure.split())
        self.assertEqual((self.settings()["policy"], self.settings()["balance"]), ("openmosix", False))
        self.assertEqual(self.homed.ask("nodes")["nodes"][0]["speed"], 3)

    def test_an_overridden_flag_says_how_to_change_the_membership(self) -> None:
        before, after = free_address(), free_address()
        other = self.enterContext(LoneHomed(*node_options(2, before)))
        other.omctl("join", self.homed.token())
        other.restart(*node_options(2, before))
        self.assertNotIn("ignoring", other.log())
        changed = ["--id", "5", "--name", "n2", "--listen", after]
        other.restart(*changed)
        self.assertRegex(other.log(), f"ignoring --id 5 and --listen {after}, .* node 2 at {before}; .* remove "
                                      f"{other.dir}/membership.json .* `omctl join HOST`")
        (other.dir / "membership.json").unlink()
        other.restart(*changed)
        other.omctl("join", self.options[-1])
        self.assertEqual(view_of(self.homed), [(1, self.options[-1], "up"), (5, after, "up")])


class OwnNetwork(unittest.TestCase):
    """Each test has a network and a host name of its own, at first with nothing but loopback."""

    def setUp(self) -> None:
        new_network, new_host_name = 0x40000000, 0x04000000
        if ctypes.CDLL(None).unshare(new_network | new_host_name) != 0:
            self.skipTest("needs root to make namespaces")
        self.ip("link set lo up")

    def ip(self, words: str) -> None:
        subprocess.run(["ip", *words.split()], check=True)

    def test_host_names_of_any_length_work_and_remain_different(self) -> None:
        names = ["compute-" + "x" * 43 + ".example.org" + last for last in "ab"] + ["y" * 31]
        self.assertEqual(len(names[0]), 64)
        nodes = []
        for number, name in enumerate(names, 1):
            socket.sethostname(name)
            homed = LoneHomed("--id", str(number), "--listen", f"127.0.0.{number}", "--no-balance")
            nodes.append(self.enterContext(homed))
        for node in nodes[1:]:
            node.omctl("join", nodes[0].token())
        short = [node.ask("ping")["node"] for node in nodes]
        self.assertRegex(short[0], r"\Acompute-x{14}-[0-9a-f]{8}\Z")
        self.assertEqual((len(set(short)), short[2]), (3, names[2]))
        program = subprocess.Popen([OMCTL, "run", "-n", names[1], "--", "cat"], stdin=subprocess.PIPE,
                                   stdout=subprocess.PIPE, text=True, env=nodes[0].env)
        self.addCleanup(support.end, program)
        support.exchange(program)
        self.assertEqual(nodes[0].omctl("where", program.pid).stdout, short[1] + "\n")
        for target in 0, 1, 0:
            self.assertEqual(nodes[0].ask("migrate", pid=program.pid, to=names[target]).get("node"), short[target])
            support.exchange(program)
        table = nodes[0].omctl("nodes").stdout.splitlines()
        self.assertEqual({line.index("127.0.0.") for line in table[1:]}, {table[0].index("ADDRESS")})

    def test_listening_everywhere_gives_a_usable_token(self) -> None:
        self.ip("address add 192.0.2.1/32 dev lo")
        founder = self.enterContext(LoneHomed(*node_options(1, "0.0.0.0")))
        other = self.enterContext(LoneHomed(*node_options(2, "0.0.0.0:7000")))
        token = founder.token()
        self.assertTrue(token.startswith("omig-192.0.2.1:7946-"), token)
        other.omctl("join", token)
        other.restart(*node_options(2, "0.0.0.0:7000"))
        for node in founder, other:
            wait_for("both", lambda: view_of(node) == [(1, "192.0.2.1:7946", "up"), (2, "192.0.2.1:7000", "up")])
        socket.create_connection(("127.0.0.9", 7000)).close()

    def test_the_address_may_come_after_homed(self) -> None:
        founder = self.enterContext(LoneHomed(*node_options(1, "0.0.0.0")))
        self.assertIn("other machines cannot reach", founder.omctl("cluster", "invite").stderr)
        self.ip("address add 192.0.2.1/32 dev lo")
        wait_for("a usable token", lambda: founder.token().startswith("omig-192.0.2.1:7946-"))

    def test_the_address_may_change_while_homed_runs(self) -> None:
        self.ip("address add 192.0.2.2/32 dev lo")
        founder = self.enterContext(LoneHomed(*node_options(1, "127.0.0.1:7000")))
        other = self.enterContext(LoneHomed(*node_options(2, "0.0.0.0")))
        other.omctl("join", founder.token())
        for old, new in ("192.0.2.2", "192.0.2.3"), ("192.0.2.3", "192.0.2.2"):
            self.ip(f"address del {old}/32 dev lo")
            self.ip(f"address add {new}/32 dev lo")
            wait_for(new, lambda: view_of(founder) == [(1, "127.0.0.1:7000", "up"), (2, f"{new}:7946", "up")])

    def test_a_stored_wildcard_is_not_advertised(self) -> None:
        self.ip("address add 192.0.2.1/32 dev lo")
        node = self.enterContext(LoneHomed(*node_options(1, "0.0.0.0")))
        (node.dir / "membership.json").write_text('{"form": "peers", "id": 1, "listen": "0.0.0.0:7946", "peers": []}')
        node.restart(*node_options(1, "0.0.0.0"))
        self.assertEqual(view_of(node), [(1, "192.0.2.1:7946", "up")])

    def test_a_node_at_a_new_address_is_itself(self) -> None:
        self.ip("address add 192.0.2.2/32 dev lo")
        founder = self.enterContext(LoneHomed(*node_options(1, "127.0.0.1"), "--peer", "192.0.2.2"))
        other = self.enterContext(LoneHomed(*node_options(2, "192.0.2.2")))
        other.omctl("join", founder.token())
        other.stop()
        self.ip("address del 192.0.2.2/32 dev lo")
        other.restart(*node_options(2, "127.0.0.3"))
        both = [(1, "127.0.0.1:7946", "up"), (2, "127.0.0.3:7946", "up")]
        wait_for("the new address", lambda: view_of(founder) == both)
        self.assertNotIn("already taken", other.log())
        self.assertEqual(founder.ask("nodes")["problems"], [])

    def test_a_lost_node_is_tried_although_gossip_has_forgotten_it(self) -> None:
        founder, other = (self.enterContext(LoneHomed(*node_options(number, f"127.0.0.{number}"))) for number in (1, 2))
        other.omctl("join", founder.token())
        wait_for("the roster", (founder.dir / "history/roster").exists)
        other.stop()
        wait_for("the loss", lambda: founder.ask("nodes")["lost"])
        founder.stop()
        for node in founder, other:
            for name in "peers.json", "membership.json":
                (node.dir / name).unlink(missing_ok=True)
        founder.restart(*node_options(1, "127.0.0.1"))
        other.restart(*node_options(2, "127.0.0.2"))
        wait_for("both", lambda: view_of(founder) == [(1, "127.0.0.1:7946", "up"), (2, "127.0.0.2:7946", "up")])

    def test_a_clone_with_another_name_is_still_a_duplicate(self) -> None:
        founder, other = (self.enterContext(LoneHomed(*node_options(number, f"127.0.0.{number}"))) for number in (1, 2))
        other.omctl("join", founder.token())
        options = ["--name", "clone", "--listen", "127.0.0.3"]
        clone = self.enterContext(LoneHomed("--id", "2", *options))
        shutil.copy(other.dir / "identity.pem", clone.dir)
        os.unlink(clone.dir / "authority.pem")
        clone.restart("--id", "2", *options)
        self.assertIn("already taken by n2", clone.omctl("join", "127.0.0.1", check=False).stderr)
        self.assertTrue(clone.ask("join", member="127.0.0.1:7946")["taken"])
        clone.restart("--id", "3", *options)
        self.assertIn("has a copy of the keys of n2", clone.omctl("join", "127.0.0.1", check=False).stderr)
        self.assertEqual(len(view_of(founder)), 2)

    def test_a_node_that_has_left_can_invite(self) -> None:
        first, second, third = (self.enterContext(LoneHomed(*node_options(n, f"127.0.0.{n}"))) for n in (1, 2, 3))
        first.omctl("leave")
        second.omctl("join", first.token())
        second.omctl("leave")
        second.omctl("cluster", "init")
        third.omctl("join", second.token())
        self.assertEqual([number for number, *_ in view_of(third)], [2, 3])

    def test_a_join_is_refused_from_an_address_that_the_member_cannot_reach(self) -> None:
        self.ip("address add 192.0.2.2/32 dev lo")
        local = self.enterContext(LoneHomed(*node_options(1, "127.0.0.1")))
        lost = self.enterContext(LoneHomed(*node_options(2, "192.0.2.2")))
        self.assertNotIn("has lost", lost.omctl("status", check=False).stdout)
        self.ip("address del 192.0.2.2/32 dev lo")
        self.assertIn("n2 has lost its address 192.0.2.2:7946", lost.omctl("status", check=False).stdout)
        for node in local, lost:
            self.assertIn("could not reach this node", node.omctl("join", "192.0.2.9", check=False).stderr)

    def test_an_address_that_a_join_has_chosen_follows_the_network(self) -> None:
        self.ip("address add 192.0.2.1/32 dev lo")
        founder = self.enterContext(LoneHomed(*node_options(1, "192.0.2.1:7000")))
        other = self.enterContext(LoneHomed("--id", "2", "--name", "n2"))
        for old, new in (None, "192.0.2.2"), ("192.0.2.2", "192.0.2.3"):
            self.ip(f"address add {new}/32 dev lo")
            self.ip(f"route replace local 192.0.2.1 dev lo src {new} table local")
            if old:
                self.ip(f"address del {old}/32 dev lo")
            else:
                other.omctl("join", founder.token())
            wait_for(new, lambda: view_of(founder) == [(1, "192.0.2.1:7000", "up"), (2, f"{new}:7946", "up")])

    def test_a_node_without_its_address_still_knows_that_it_has_guests(self) -> None:
        self.ip("address add 192.0.2.2/32 dev lo")
        home = self.enterContext(LoneHomed(*node_options(1, "127.0.0.1"), "--no-balance"))
        visited = self.enterContext(LoneHomed(*node_options(2, "192.0.2.2"), "--no-balance"))
        visited.omctl("join", home.token())
        program = subprocess.Popen([OMCTL, "run", "-n", "2", "--", "cat"], stdin=subprocess.PIPE, env=home.env)
        self.addCleanup(support.end, program)
        wait_for("the guest", lambda: visited.guest(program.pid))
        self.ip("address del 192.0.2.2/32 dev lo")
        wait_for("its host's silence", lambda: not visited.guest(program.pid))
        for command in "drain", "leave", "stop":
            self.assertIn("has guests, but does not answer", visited.omctl(command, check=False).stderr)
        self.ip("address add 192.0.2.2/32 dev lo")
        wait_for("the drain", lambda: visited.omctl("drain", check=False).returncode == 0)
        self.assertEqual(home.omctl("where", program.pid).stdout, "n1\n")

    def check_that_a_guest_outlives_addresses(self, *listen: str) -> None:
        def give_address(number: int) -> None:
            self.ip(f"address add 192.0.2.{number}/32 dev lo")
            self.ip(f"route replace local 192.0.2.1 dev lo src 192.0.2.{number} table local")

        self.ip("address add 192.0.2.1/32 dev lo")
        give_address(2)
        home = self.enterContext(LoneHomed(*node_options(1, "192.0.2.1:7000"), "--no-balance"))
        visited = self.enterContext(LoneHomed("--id", "2", "--name", "n2", "--no-balance", *listen))
        visited.omctl("join", home.token())
        program = subprocess.Popen([OMCTL, "run", "-n", "2", "--", "cat"], stdin=subprocess.PIPE,
                                   stdout=subprocess.PIPE, text=True, env=home.env)
        self.addCleanup(support.end, program)
        support.exchange(program)
        for old, new in (2, 3), (3, 2):
            give_address(new)
            self.ip(f"address del 192.0.2.{old}/32 dev lo")
            wait_for("the new address", lambda: f"now reaches n2 at 192.0.2.{new}:7946" in home.log())
            # This only saves the time in which the links would time out.
            support.run("ss", "--kill", "--tcp", f"src 192.0.2.{old} or dst 192.0.2.{old}")
            support.exchange(program)
            self.assertEqual(home.omctl("where", program.pid).stdout, "n2\n")
        wait_for("the drain", lambda: visited.omctl("drain", check=False).returncode == 0)
        support.exchange(program)
        self.assertEqual(home.omctl("where", program.pid).stdout, "n1\n")

    def test_a_guest_outlives_the_address_of_a_node_that_listens_everywhere(self) -> None:
        self.check_that_a_guest_outlives_addresses("--listen", "0.0.0.0")

    def test_a_guest_outlives_the_address_that_a_join_has_chosen(self) -> None:
        self.check_that_a_guest_outlives_addresses()

    def test_a_join_says_when_the_new_node_cannot_be_reached(self) -> None:
        founder, reached = (self.enterContext(LoneHomed(*node_options(n, f"127.0.0.{n}"))) for n in (1, 2))
        hidden = self.enterContext(LoneHomed(*node_options(3, "127.0.0.3"), "--advertise", "127.0.0.4"))
        self.assertNotIn("called back", reached.omctl("join", founder.token()).stderr)
        self.assertIn("no node has called back at 127.0.0.4:7946", hidden.omctl("join", founder.token()).stderr)

    def test_a_node_that_is_shut_out_does_not_say_that_the_others_are_down(self) -> None:
        founder, other = (self.enterContext(LoneHomed(*node_options(n, f"127.0.0.{n}"))) for n in (1, 2))
        other.omctl("join", founder.token())
        founder.omctl("cluster", "revoke", "n2")
        wait_for("the reason", lambda: "n1 refuses this node" in other.omctl("status", check=False).stdout)
        self.assertRegex(other.omctl("doctor", check=False).stdout, "cure: it runs, but refuses .* may be revoked")
        founder.stop()
        wait_for("its end", lambda: "n1 is down" in other.omctl("status", check=False).stdout)
        other.omctl("leave")
        self.assertIn("this node has left its cluster", other.omctl("status", check=False).stdout)

    def test_a_join_leaves_the_map_to_its_file(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="omig-commands-")))
        nodes, options = [], []
        for number, count in (1, 2), (2, 3), (3, 3):
            self.ip(f"address add 192.0.2.{number}/32 dev lo")
            (folder / str(number)).write_text(f"1 192.0.2.1 {count}\n")
            options.append([*node_options(number, f"192.0.2.{number}"), "--map", str(folder / str(number))])
            nodes.append(self.enterContext(LoneHomed(*options[-1])))
        self.assertNotIn("is not in the map", nodes[1].omctl("join", nodes[0].token()).stderr)
        self.assertIn("is not in the map of n1", nodes[2].omctl("join", nodes[0].token()).stderr)
        (folder / "2").write_text("1 192.0.2.1 2\n")
        nodes[1].restart(*options[1])
        self.assertEqual(nodes[1].omctl("map", "current").stdout, "1 192.0.2.1 2\n")
        wait_for("both", lambda: [state for *_, state in view_of(nodes[1])] == ["up", "up"])

    def test_an_advertised_address_is_not_taken_for_the_machines_own(self) -> None:
        options = *node_options(2, "127.0.0.2"), "--advertise", "192.0.2.9:9000"
        node = self.enterContext(LoneHomed(*options))
        (node.dir / "map").write_text("2 192.0.2.9 1\n")
        self.assertIn("--advertise", node.omctl("map", "load", node.dir / "map", check=False).stderr)
        node.omctl("leave")
        node.restart(*options)
        self.assertNotIn("no longer has the address", node.log())

    def test_discovery_follows_a_later_interface_and_a_later_key(self) -> None:
        nodes = [self.enterContext(LoneHomed(*node_options(n, f"0.0.0.0:700{n}"))) for n in (1, 2)]
        self.ip("address add 192.0.2.1/32 dev lo")
        wait_for("an address", lambda: all("192.0.2.1" in node.token() for node in nodes))
        for node in nodes:
            finder = subprocess.Popen([os.path.dirname(OMCTL) + "/omdiscd", "-n"], stderr=subprocess.PIPE, text=True,
                                      env=node.env)
            self.addCleanup(support.end, finder)
            self.assertIn("waiting for an interface", finder.stderr.readline())
        founder, other = nodes
        other.stop()
        shutil.copy(self.keys_of_member(founder), other.dir)
        os.unlink(other.dir / "authority.pem")
        other.restart(*node_options(2, "0.0.0.0:7002"))
        self.ip("link add one up type veth peer two")
        self.ip("link set two up")
        self.ip("address add 192.0.2.5/24 dev one")
        wait_for("both", lambda: [state for *_, state in view_of(other)] == ["up", "up"])

    def keys_of_member(self, founder: LoneHomed) -> Path:
        """Returns the identity of a node that has been in the founder's cluster, and has left it."""
        member = self.enterContext(LoneHomed(*node_options(9, "192.0.2.1:7009")))
        member.omctl("join", founder.token())
        member.omctl("leave")
        member.stop()
        return member.dir / "identity.pem"

    def test_a_notification_that_cannot_be_started_counts_as_failed(self) -> None:
        founder, other = (self.enterContext(LoneHomed(*node_options(number, f"127.0.0.{number}"))) for number in (1, 2))
        other.omctl("join", founder.token())
        founder.omctl("set", "notify_command", "true")
        wait_for("the roster", (founder.dir / "history/roster").exists)
        other.stop()
        pid = founder.ask("ping")["pid"]
        limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        wait_for("the failure", lambda: "was not told of an event" in founder.log())
        resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)
        self.assertEqual(founder.metric("omig_notifications_total", result="failed"), 1)

    def test_a_node_that_cannot_be_reached_is_not_up(self) -> None:
        founder, other = (self.enterContext(LoneHomed(*node_options(number, f"127.0.0.{number}"))) for number in (1, 2))
        other.omctl("join", founder.token())
        other.stop()
        answer = wait_for("a problem", lambda: (seen := founder.ask("nodes"))["problems"] and seen)
        self.assertEqual(answer["nodes"][1]["state"], "unreachable")
        self.assertRegex(founder.omctl("nodes").stdout, r"n2 +127.0.0.2:7946 +(unreachable|down) ")
        self.assertRegex(founder.omctl("check", check=False).stdout, "n2 is (unreachable|down)")
        other.restart(*node_options(2, "127.0.0.2"))
        answer = wait_for("its return", lambda: (seen := founder.ask("nodes"))["nodes"][1]["state"] == "up" and seen)
        self.assertEqual(answer["problems"], [])


if __name__ == "__main__":
    support.main()
