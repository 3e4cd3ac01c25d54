#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""The shells of `omctl web --terminal`, through the calls that the page makes."""
import json
import os
import re
import unittest
from pathlib import Path

import support
from support import Json, Lab, Web, wait_for

OPEN = json.dumps({"action": "open"})


class Shell:
    def __init__(self, web: Web) -> None:
        self.web, self.output = web, b""
        self.id = web.call("terminal", action="open", rows=30, columns=100)["id"]
        self.sent = 0
        self.type("echo pid=$$.\n")
        self.pid = int(self.expect(rb"pid=(\d+)\.")[1])

    def ask(self, action: str, **arguments: object) -> Json:
        return self.web.call("terminal", action=action, id=self.id, **arguments)

    def type(self, text: str) -> None:
        assert self.ask("write", data=text.encode().hex())["written"] == len(text.encode())
        self.sent += len(text.encode())

    def read(self) -> bool:
        answer = self.ask("read", received=len(self.output))
        self.output += bytes.fromhex(answer.get("data", ""))
        return answer["ok"]

    def expect(self, pattern: bytes) -> re.Match[bytes]:
        return wait_for(repr(pattern), lambda: self.read() and re.search(pattern, self.output))


@support.needs_xterm
class WithShells(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.node = cls.enterClassContext(Lab(1))[1]
        cls.node.env.update(SHELL="/bin/sh", PS1="$ ")

    def setUp(self) -> None:
        self.web = self.enterContext(Web(self.node, "--terminal"))


class Guards(WithShells):
    def test_it_is_off_by_default(self) -> None:
        web = self.enterContext(Web(self.node))
        self.assertEqual((web.request("api/terminal", OPEN)[0], web.request("xterm.js")[0]), (404, 404))
        _, page, headers = web.request("")
        self.assertNotIn("xterm", page)
        self.assertNotIn("unsafe", headers["Content-Security-Policy"])

    def test_it_is_behind_the_checks_of_the_page(self) -> None:
        shell = Shell(self.web)
        for body in (OPEN, json.dumps({"action": "close", "id": shell.id})):
            for path in ("/api/terminal", f"/{'0' * 32}/api/terminal"):
                self.assertEqual(self.web.request(path, body)[0], 403)
            self.assertEqual(self.web.request("api/terminal", body, Host="other.example")[0], 403)
            self.assertEqual(self.web.request("api/terminal", body, Origin="http://other.example")[0], 403)
            self.assertEqual(self.web.request("api/terminal", body, Content_Type="text/plain")[0], 415)
        self.assertEqual(self.web.request("api/terminal")[0], 405)
        self.assertTrue(shell.ask("resize")["ok"])

    def test_bad_arguments_and_a_fifth_shell_are_refused(self) -> None:
        shells = [Shell(self.web) for _ in range(4)]
        for answer in (shells[0].ask("write", data="abc"), shells[0].ask("write", data="zz"), shells[0].ask("jump")):
            self.assertEqual(answer["code"], "invalid")
        self.assertTrue(shells[0].ask("resize", rows=-1, columns=[])["ok"])
        self.assertEqual(self.web.call("terminal", action="read", id=1)["code"], "ended")
        self.assertEqual(self.web.call("terminal", action="open")["code"], "busy")
        shells[0].ask("close")
        wait_for("the shell to be collected", lambda: not Path(f"/proc/{shells[0].pid}").exists())
        Shell(self.web)


class Use(WithShells):
    def test_the_shell_has_omig_and_a_terminal_and_nothing_of_the_server(self) -> None:
        shell = Shell(self.web)
        self.assertIn("libomig.so", Path(f"/proc/{shell.pid}/maps").read_text())
        for descriptor in Path(f"/proc/{shell.pid}/fd").iterdir():
            self.assertRegex(os.readlink(descriptor), r"^/dev/(tty|pts/\d+)$")
        shell.type("echo $TERM $(stty size) $(sh -c 'kill -PIPE $$'; echo $?)\n")
        shell.expect(b"xterm-256color 30 100 141")
        shell.ask("resize", rows=7, columns=50)
        shell.type("sh -c 'stty size; exec cat'\n")
        shell.expect(b"7 50")
        shell.type("\x03")
        shell.expect(rb"(?s)7 50.*[#$] ")
        shell.type("echo status $?\n")
        shell.expect(b"status 130")

    def test_a_write_that_is_repeated_acts_once(self) -> None:
        shell = Shell(self.web)
        shell.type("echo =a")
        sent = shell.sent
        for text, written in ("b", 1), ("b", 1), ("bc=$?\n", 1):
            self.assertEqual(shell.ask("write", data=text.encode().hex(), sent=sent)["written"], written)
        shell.ask("write", data=b"c=$?\n".hex(), sent=sent + 1)
        shell.expect(b"=abc=0")

    def test_all_output_arrives_once_although_answers_are_lost(self) -> None:
        shell = Shell(self.web)
        shell.type("exec seq 40000\n")
        while shell.read():
            shell.ask("read", received=len(shell.output))
        self.assertTrue(shell.output.endswith(b"".join(b"%d\r\n" % each for each in range(1, 40001))))

    def test_the_shell_ends_with_the_server(self) -> None:
        shell = Shell(self.web)
        support.end(self.web.process)
        wait_for("the shell's end", lambda: not Path(f"/proc/{shell.pid}/exe").exists())


if __name__ == "__main__":
    support.main()
