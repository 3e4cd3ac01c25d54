#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""Nodes that differ in their addresses and users, the CPU baseline, and doctor's trial moves."""
import ctypes
import json
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import support
from lone_homed import LoneHomed
from support import OMCTL, Node, wait_for


def start_node(test, number, *options):
    return test.enterContext(LoneHomed("--id", str(number), "--name", f"n{number}", "--no-balance", *options))


def trial_moves(node):
    probes = json.loads(node.omctl("doctor", "--json", check=False).stdout)["probes"]
    return [probe.get("detail", probe["ok"]) for probe in probes if probe["name"].startswith("a move to")]


def addresses(node):
    nodes = sorted(node.ask("nodes")["nodes"], key=lambda each: each["id"])
    return [each["endpoint"] for each in nodes if each["state"] == "up"]


class InANetworkOfItsOwn(unittest.TestCase):
    def setUp(self):
        new_network = 0x40000000
        if ctypes.CDLL(None).unshare(new_network) != 0:
            self.skipTest("needs root to make namespaces")
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    def test_doctor_moves_a_program_and_names_what_is_in_the_way(self):
        home, other = start_node(self, 1, "--listen", "localhost"), start_node(self, 2, "--listen", "localhost:7000")
        other.omctl("join", home.token())
        self.assertEqual(trial_moves(home), [True])
        other.omctl("set", "block", "on")
        self.assertIn("n2 takes no guests", trial_moves(home)[0])

    def test_a_program_tours_nodes_with_ipv4_and_ipv6(self):
        subprocess.run(["ip", "address", "add", "fd00::3/128", "dev", "lo", "nodad"], check=True)
        home, *others = (start_node(self, number, "--listen", address)
                         for number, address in enumerate(("::1", "127.0.0.2", "[fd00::3]:7000"), 1))
        for other in others:
            other.omctl("join", home.token())
        for node in home, *others:
            wait_for("all", lambda: addresses(node) == ["[::1]:7946", "127.0.0.2:7946", "[fd00::3]:7000"])
        program = subprocess.Popen([OMCTL, "run", "--", "cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                   text=True, env=home.env)
        self.addCleanup(support.end, program)
        support.exchange(program)
        for target in "n3", "n2", "n3", "n1":
            self.assertEqual(home.ask("migrate", pid=program.pid, to=target).get("node"), target)
            support.exchange(program)
        self.assertEqual(trial_moves(others[0]), [True, True])

    def test_a_map_takes_ipv6_addresses(self):
        for number in 1, 2:
            subprocess.run(["ip", "address", "add", f"fd00::{number}/128", "dev", "lo", "nodad"], check=True)
        file = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="omig-commands-")), "map")
        file.write_text("1 fd00::1 2\n")
        home = start_node(self, 1, "--listen", "fd00::1", "--map", str(file))
        other = start_node(self, 2, "--listen", "fd00::2")
        other.omctl("join", home.token())
        other.omctl("map", "load", file)
        other.restart("--id", "2", "--name", "n2", "--no-balance", "--listen", "fd00::2")
        self.assertEqual(other.omctl("map", "current").stdout, file.read_text())
        for node in home, other:
            wait_for("both", lambda: addresses(node) == ["[fd00::1]:7946", "[fd00::2]:7946"])
        self.assertEqual(home.omctl("map", "show").stdout, "1 fd00::1 1\n2 fd00::2 1\n")
        self.assertEqual(trial_moves(home), [True])

    def test_a_move_to_a_node_that_has_just_died_fails_with_a_code(self):
        home, other = start_node(self, 1), start_node(self, 2, "--listen", "127.0.0.2")
        other.omctl("join", home.token())
        program = subprocess.Popen([OMCTL, "run", "--", "cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                   text=True, env=home.env)
        self.addCleanup(support.end, program)
        support.exchange(program)
        other.stop()
        self.assertEqual(home.ask("migrate", pid=program.pid, to="n2").get("code"), "node down")

    @support.needs("nft")
    def test_a_node_behind_a_forwarded_port_takes_guests_and_survives_a_restart(self):
        subprocess.run(["nft", "add table ip t; add chain ip t c { type nat hook output priority 0; }; "
                        "add rule ip t c ip daddr 127.0.0.9 tcp dport 9000 dnat to 127.0.0.2:7946"], check=True)
        options = ("--listen", "127.0.0.2", "--advertise", "127.0.0.9:9000")
        home, other = start_node(self, 1, "--listen", "127.0.0.1"), start_node(self, 2, *options)
        other.omctl("join", home.token())
        other.restart("--id", "2", "--name", "n2", "--no-balance", *options)
        for node in home, other:
            wait_for("both", lambda: addresses(node) == ["127.0.0.1:7946", "127.0.0.9:9000"])
            self.assertEqual(trial_moves(node), [True])

    @support.needs("nft")
    def test_a_node_that_cannot_reach_its_advertised_address_knows_its_guests(self):
        outside = 54321  # Only the other node and its programs have this group.
        subprocess.run(["nft", "add table ip t; add chain ip t c { type nat hook output priority 0; }; add rule ip t c "
                        f"meta skgid {outside} ip daddr 127.0.0.9 tcp dport 9000 dnat to 127.0.0.2:7946"],
                       check=True)
        other = start_node(self, 2, "--listen", "127.0.0.2", "--advertise", "127.0.0.9:9000")
        self.addCleanup(os.setgid, os.getgid())
        os.setgid(outside)
        home = start_node(self, 1, "--listen", "127.0.0.1")
        other.omctl("join", home.token())
        program = subprocess.Popen([OMCTL, "run", "--", "cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                   text=True, env=home.env)
        self.addCleanup(support.end, program)
        support.exchange(program)
        home.omctl("migrate", program.pid, "n2")
        self.assertIsNotNone(other.guest(program.pid))
        self.assertEqual(other.omctl("expel").stdout, "1 sent home\n")

    def test_a_baseline_reaches_the_c_library(self):
        node = start_node(self, 1)
        self.assertIn("must be x86-64-v2", node.omctl("set", "cpu_baseline", "v9", check=False).stderr)
        node.omctl("set", "cpu_baseline", "auto")
        self.assertNotIn("OMIG_CPU_BASELINE", node.omctl("run", "--", "env").stdout)
        node.omctl("set", "cpu_baseline", "x86-64-v2")
        levels = node.omctl("run", "--", "/lib64/ld-linux-x86-64.so.2", "--list-diagnostics").stdout
        leaf_7_ebx = int(levels.partition("x86.cpu_features.features[0x1].active[0x1]=")[2].split()[0], 16)
        avx2, avx512f = 1 << 5, 1 << 16
        self.assertEqual(leaf_7_ebx & (avx2 | avx512f), 0)

    def test_rootless_nodes_may_have_different_uids(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="omig-commands-")))
        folder.chmod(0o755)
        for name in ("tools/omctl", "homed/homed", "homed/host/omig-host", "homed/host/omig-stub",
                     "preload/libomig.so", "preload/omig-engine"):
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(Path(OMCTL).parents[1] / name, folder / name)

        def as_user(number):
            state = str(folder / f"n{number}")
            return {"user": 54320 + number, "group": 54320 + number, "extra_groups": [], "cwd": state,
                    "env": {"PATH": os.defpath, "OMIG_DIR": state, "HOME": state, "OMIG_SHARED_MACHINE": "1"}}

        def omctl(number, *words):
            return support.run(str(folder / "tools/omctl"), *words, **as_user(number)).stdout

        for number in 1, 2:
            (folder / f"n{number}").mkdir(0o700)
            os.chown(folder / f"n{number}", 54320 + number, 54320 + number)
            self.addCleanup(support.end, subprocess.Popen(
                [folder / "homed/homed", "--foreground", "--id", str(number), "--name", f"n{number}", "--speed", "1",
                 "--no-balance", "--listen", f"127.0.0.{number}"], stderr=subprocess.DEVNULL, **as_user(number)))
            wait_for("homed", lambda: omctl(number, "nodes"))
        omctl(2, "join", omctl(1, "cluster", "invite").strip())
        wait_for("both", lambda: len(addresses(Node(str(folder / "n1")))) == 2)
        self.assertEqual(omctl(1, "run", "-n", "n2", "--", "sh", "-c", f"{folder}/tools/omctl where $$; id -u"),
                         "n2\n54321\n")


if __name__ == "__main__":
    support.main()
