#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""Named join tokens, and homed as a service."""
import json
import os
import socket
import ssl
import struct
import subprocess
import tempfile
import unittest

import support
from lone_homed import HOMED, LoneHomed, free_address
from support import Json, Node


class NamedTokens(unittest.TestCase):
    def setUp(self) -> None:
        self.options = ["--id", "1", "--name", "founder", "--listen", free_address()]
        self.founder = self.enterContext(LoneHomed(*self.options))
        self.token = self.invite("stick", 2)

    def invite(self, name: str, uses: int) -> str:
        return self.founder.omctl("cluster", "invite", "--name", name, "--uses", uses).stdout.strip()

    def boot(self, number: int, token: str) -> tuple[LoneHomed, Json]:
        """Starts a node that has no keys, and returns it with the answer to its join."""
        node = self.enterContext(LoneHomed("--id", str(number), "--name", f"pc{number}", "--listen", free_address()))
        return node, node.ask("join", token=token, machine=f"mac{number}")

    def test_a_machine_counts_once_however_often_it_and_the_founder_restart(self) -> None:
        first, _ = self.boot(2, self.token)
        identity = first.ask("cluster")["identity"]
        first.stop()
        self.founder.restart(*self.options)
        self.assertTrue(self.boot(3, self.token)[1]["ok"])
        self.assertEqual(self.boot(2, self.token)[0].ask("cluster")["identity"], identity)
        self.assertIn("has admitted all of its 2 nodes", self.boot(4, self.token)[1]["reason"])
        self.assertNotIn(self.token.split("-")[-1], (self.founder.dir / "tokens.json").read_text())

    def test_revoking_a_token_shuts_out_its_nodes_and_no_others(self) -> None:
        lost, _ = self.boot(2, self.token)
        other = self.invite("other", 2)
        self.boot(3, other)
        self.founder.omctl("cluster", "revoke", "--token", "stick")
        status = self.founder.ask("cluster")
        self.assertEqual(status["revoked"], [lost.ask("cluster")["identity"]])
        self.assertEqual(status["tokens"], [{"name": "other", "uses": 2, "admitted": 1, "valid": True}])
        self.assertEqual([self.boot(4, token)[1]["ok"] for token in (self.token, other)], [False, True])

    def test_a_revoked_node_cannot_return_by_its_token(self) -> None:
        self.boot(2, self.token)
        self.assertIn("the token stick", self.founder.omctl("cluster", "revoke", "pc2").stdout)
        self.assertFalse(self.boot(3, self.token)[1]["ok"])

    @support.needs("openssl")
    def test_a_token_cannot_enroll_another_members_key(self) -> None:
        member, _ = self.boot(2, self.founder.token())
        key = subprocess.check_output(["openssl", "pkey", "-in", member.dir / "identity.pem", "-pubout", "-outform",
                                       "DER"])[-32:]
        request = json.dumps({"op": "enroll", "secret": self.token.split("-")[-1], "public_key": key.hex(),
                              "proof": "00" * 64, "name": "pc3"}).encode()
        newcomer = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        newcomer.check_hostname, newcomer.verify_mode = False, ssl.CERT_NONE
        host, port = self.options[-1].split(":")
        with newcomer.wrap_socket(socket.create_connection((host, int(port)), support.LIMIT_S)) as link:
            link.sendall(struct.pack("<I", len(request)) + request)
            with link.makefile("rb") as answers:
                answer = json.loads(answers.read(*struct.unpack("<I", answers.read(4))))
        self.assertIn("does not prove", answer["reason"])
        self.founder.omctl("cluster", "revoke", "--token", "stick")
        self.assertEqual(self.founder.ask("cluster")["revoked"], [])

    def test_a_taken_number_is_reported(self) -> None:
        self.assertTrue(self.boot(1, self.token)[1]["taken"])

    def test_mistakes_change_nothing(self) -> None:
        for request in {"name": "stick"}, {"name": ""}, {"name": "a\033b"}, {"name": "many", "uses": 501}:
            self.assertEqual(self.founder.ask("invite", **request)["code"], "invalid")
        self.assertEqual(self.founder.ask("revoke", token_name="none")["code"], "invalid")
        file = self.founder.dir / "tokens.json"
        file.write_text("[damaged")
        self.assertIn("damaged", self.founder.ask("invite", name="new")["reason"])
        self.assertEqual(file.read_text(), "[damaged")


class Service(unittest.TestCase):
    def test_homed_says_that_it_is_ready_and_stays_the_same_process(self) -> None:
        place = self.enterContext(tempfile.TemporaryDirectory())
        systemd = self.enterContext(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        systemd.bind(place + "/notify")
        systemd.settimeout(support.LIMIT_S)
        homed = subprocess.Popen([HOMED, "--service", "--state-dir", place, "--id", "1", "--speed", "1", "--listen",
                                  free_address()], env={**os.environ, "NOTIFY_SOCKET": place + "/notify"})
        self.addCleanup(support.end, homed)
        self.assertEqual(systemd.recv(100), b"READY=1")
        self.assertEqual(Node(place).ask("ping")["pid"], homed.pid)


if __name__ == "__main__":
    support.main()
