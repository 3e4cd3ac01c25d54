#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""The map, deputy.allow and tokens, as editors save them and people paste them."""
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

import support
from lone_homed import LoneHomed, free_address
from support import FakeHomed, Web

NEEDED = "exec /usr -/lib64 -/bin -/lib\nread /etc\nsignals all\n"


def saved_forms(text: str) -> dict[str, bytes]:
    windows = text.replace("\n", "\r\n")
    forms = {"CR": text.replace("\n", "\r").encode(), "CRLF": windows.encode(), "no last LF": text.rstrip().encode(),
             "two files with marks": text.replace("\n", "\n\ufeff").encode(),
             "Latin-1 no-break spaces": text.replace(" ", "\u00a0").encode("latin-1")}
    for encoding in "utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be":
        forms[encoding + " with a mark"] = ("\ufeff" + windows).encode(encoding)
    for encoding in "utf-8", "utf-16-le", "utf-16-be":
        forms[encoding] = text.encode(encoding)
    for space in "\t", "\u00a0", "\u202f", "\u3000", " \u00a0":
        forms[ascii(space)] = text.replace(" ", space).replace("\n", space + "\n").encode()
    return forms


class Map(unittest.TestCase):
    def test_every_saved_form_gives_the_same_nodes(self) -> None:
        homed = self.enterContext(FakeHomed())
        homed.answers["load_map"] = {}
        text = "1 10.0.0.1 2 # Büro\n3 10.0.0.7 1#rack\n\n# more\n4 10.0.1.1 3\n3 10.1.0.7 Alias\n"
        for name, data in saved_forms(text).items():
            (homed.dir / "map").write_bytes(data)
            homed.omctl("map", "load", homed.dir / "map")
            self.assertEqual(homed.asked("load_map")[-1]["map"],
                             "1 10.0.0.1 2\n3 10.0.0.7 1\n4 10.0.1.1 3\n3 10.1.0.7 ALIAS\n", name)

    def test_a_mistake_has_the_same_line_in_every_form(self) -> None:
        homed = self.enterContext(FakeHomed())
        for name, data in saved_forms("1 10.0.0.1 2\n\n0 10.0.0.7 1\n").items():
            (homed.dir / "map").write_bytes(data)
            done = homed.omctl("map", "check", homed.dir / "map", check=False)
            self.assertIn("map:3: 0 is not a node id", done.stderr, name)


class Allow(unittest.TestCase):
    """The rules are judged by what a confined program can read."""

    NAMES = ["a", "c", "c#1", "my files", "no\u00a0break", "größe", 'say "x"', "x[1]", "p,q", "\U0001f642"]

    def setUp(self) -> None:
        self.options = ["--id", "1", "--listen", free_address()]
        self.homed = self.enterContext(LoneHomed(*self.options))
        self.data = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="omig-commands-")))
        for name in self.NAMES:
            (self.data / name).write_text(name + "\n")
        self.homed.env["HOME"] = str(self.data)
        if "has no Landlock" in self.allow(NEEDED.encode()).stderr:
            self.skipTest("needs Landlock")

    def allow(self, data: bytes) -> subprocess.CompletedProcess[str]:
        (self.data / "deputy.allow").write_bytes(data)
        return self.homed.omctl("allow", self.data / "deputy.allow", check=False)

    def readable(self) -> list[str]:
        done = self.homed.omctl("run", "--", "cat", *(self.data / name for name in self.NAMES), check=False)
        self.assertEqual(done.returncode, 1, done)
        return done.stdout.splitlines()

    def granted_by(self, data: bytes) -> list[str]:
        done = self.allow(data)
        self.assertEqual((done.returncode, done.stderr), (0, ""), data)
        return self.readable()

    def test_every_saved_form_grants_the_same(self) -> None:
        text = "# mine\n" + NEEDED + f"READ ~/a {self.data}/größe -~/none # ~/c\nSockets None\nWrite ~/p,q\n"
        for name, data in saved_forms(text).items():
            self.assertEqual(self.granted_by(data), ["a", "größe", "p,q"], name)
        self.assertEqual(self.granted_by((NEEDED + "read ~/\U0001f642\n").encode("utf-16")), ["\U0001f642"])

    def test_a_path_is_granted_as_it_is_written(self) -> None:
        for line, names in {"write ~/c#1": ["c#1"], "write ~/c #1": ["c"], 'read "~/my files" ~/a': ["a", "my files"],
                            "read -'~/my files' -'~/not *'": ["my files"], "read “~/my files”": ["my files"],
                            r'read "~/say \"x\""': ['say "x"'], "read ~/no\u00a0break": ["no\u00a0break"],
                            "read ~/x[1] ~/p,q": ["x[1]", "p,q"]}.items():
            self.assertEqual(self.granted_by((NEEDED + line).encode()), names, line)

    def test_what_would_fail_later_is_refused_with_its_line(self) -> None:
        self.granted_by((NEEDED + "read ~/a").encode())
        for line, said in {"read ~/none": "~/none does not exist", "read ~/*.txt": "is a pattern",
                           "read -~/*": "is a pattern", "read /usr,/etc": "has a comma",
                           "read /usr, /etc": "has a comma",
                           "read -/usr,/etc": "has a comma", "read /usr#libraries": "put a space before it",
                           "read -~/a/b": "Not a directory", 'read "~/my files': "is not closed",
                           'read "/usr","/etc"': "separate paths with spaces", "read ~/my files": "in quotes",
                           "read - /usr": "directly before"}.items():
            done = self.allow((NEEDED + line).encode())
            self.assertEqual((done.returncode, done.stderr.count("\n")), (1, 1), line)
            self.assertRegex(done.stderr, "deputy.allow: line 4: .*" + said)
        self.assertEqual(self.readable(), ["a"])

    def test_what_the_first_release_stored_keeps_its_meaning(self) -> None:
        stored = NEEDED + "read ~/c#1\nread\r~/a\r\n# off\rread ~/größe\nread -~/p,q\u00a0~/x[1] -~/*\n"
        (self.homed.dir / f"deputy.allow/{os.geteuid()}").write_bytes(stored.encode())
        self.homed.restart(*self.options)
        self.assertEqual(self.readable(), ["a", "c"])
        self.assertIn("read ~/c #1\n", self.homed.omctl("allow").stdout)

    def test_a_new_file_keeps_its_meaning_and_text_through_a_restart(self) -> None:
        text = NEEDED + "read ~/c#1\n"
        self.granted_by(text.encode())
        self.homed.restart(*self.options)
        self.assertEqual((self.readable(), self.homed.omctl("allow").stdout), (["c#1"], text))


class Tokens(unittest.TestCase):
    def test_a_join_token_may_have_white_space_around_it(self) -> None:
        founder, typed, sent = (self.enterContext(LoneHomed("--id", str(number), "--name", f"n{number}", "--listen",
                                                            free_address())) for number in (1, 2, 3))
        typed.omctl("join", f" \u00a0{founder.token()}\r\n")
        self.assertEqual(sent.ask("join", token=f"\t{founder.token()}\n")["nodes"], 3)

    def test_so_may_the_secret_of_the_web_page(self) -> None:
        homed = self.enterContext(FakeHomed())
        file = homed.dir / "secret"
        file.touch(0o600)
        file.write_bytes(f" {'5a' * 16}\r\n".encode("utf-16"))
        self.assertEqual(self.enterContext(Web(homed, "--secret-file", str(file), stderr=subprocess.DEVNULL)).path,
                         f"/{'5a' * 16}/")


if __name__ == "__main__":
    support.main()
