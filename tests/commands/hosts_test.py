#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""The host lists of `omctl cluster up`. The stand-in for ssh refuses every login, so each host is reported."""
import json
import tempfile
import unittest

import support
from support import Node

SSH = """sh -c 'case "$*" in *-G*) echo hostname 127.0.0.1; echo port PORT;; *) exit 255;; esac' ssh"""


class HostLists(unittest.TestCase):
    def setUp(self) -> None:
        self.node = Node(self.enterContext(tempfile.TemporaryDirectory(prefix="omig-commands-")))
        self.file = self.node.dir / "hostfile"

    def hosts(self, *words: object) -> str:
        done = self.node.omctl("cluster", "up", "--json", "--ssh", SSH.replace("PORT", "2222"), *words, check=False)
        if done.returncode == 2:
            return done.stderr
        return " ".join(each["host"] for each in json.loads(done.stdout)["failed"])

    def test_lists_and_ranges(self) -> None:
        self.assertEqual(self.hosts("pc1,pc2,", "pc3 pc1"), "pc1 pc2 pc3")
        self.assertEqual(self.hosts("ann@pc[08-10,25].lan"), "ann@pc08.lan ann@pc09.lan ann@pc10.lan ann@pc25.lan")
        self.assertEqual(self.hosts("r[1-2]n[9-10],ann@[::1]"), "r1n9 r1n10 r2n9 r2n10 ann@::1")

    def test_host_files_of_mpi_in_any_encoding(self) -> None:
        text = "# Büro\r\npc1 slots=4 max_slots = 8\r\n\r\n\tpc2:4 # new\r\npc[3-4]\t2\r\npc1\r\n::1"
        for encoding in "utf-8", "utf-8-sig", "utf-16", "latin-1":
            self.file.write_bytes(text.encode(encoding))
            self.assertEqual(self.hosts("pc0", "--hostfile", self.file), "pc0 pc1 pc2 pc3 pc4 ::1", encoding)

    def test_a_mistake_is_named_before_any_login(self) -> None:
        for word, cause in (("pc[3-1]", "rising numbers"), ("pc[a-c]", "rising numbers"), ("pc[1-3", "is not a host"),
                            ("pc1,2", "2 is not a host"), ("pc[1-99999999]", "more than"), (",", "no host")):
            self.assertIn(cause, self.hosts(word))
        self.assertIn("cannot read", self.hosts("--hostfile", self.file))
        self.file.write_text("pc1\npc2 port=22\n")
        self.assertIn("hostfile:2: port=22 is not a host", self.hosts("--hostfile", self.file))

    def test_an_empty_file_does_not_take_all_nodes_down(self) -> None:
        self.file.write_text("# none\n")
        self.assertEqual(self.node.omctl("cluster", "down", "--hostfile", self.file, check=False).returncode, 2)

    def test_this_machine_needs_no_login(self) -> None:
        self.addCleanup(self.node.omctl, "cluster", "down")
        done = self.node.omctl("cluster", "up", "--ssh", SSH.replace("PORT", "22"), "--listen", "127.0.0.1",
                               "--port", 0, "desk")
        self.assertIn("desk: is this machine, node 1", done.stdout)
        self.node.omctl("nodes")
        self.node.omctl("cluster", "down", "desk")
        self.assertIn("no homed", self.node.omctl("nodes", check=False).stderr)


if __name__ == "__main__":
    support.main()
