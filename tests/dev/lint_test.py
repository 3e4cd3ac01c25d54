#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""Tests which files the linters check, and that clang-tidy's batches neither hide findings nor invent them."""
import contextlib
import io
import json
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import support

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tools/dev.d"))
import lint_cpp  # noqa: E402
import lint_files  # noqa: E402


def git(*arguments: str) -> None:
    subprocess.run(["git", "-c", "user.name=test", "-c", "user.email=test@example.invalid", "-c",
                    "commit.gpgsign=false", *arguments], check=True, capture_output=True)


def write(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


class InScratchTree(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(contextlib.chdir(self.enterContext(tempfile.TemporaryDirectory())))


class NewFiles(InScratchTree):
    def setUp(self) -> None:
        super().setUp()
        write({"kept.cpp": "int kept;\n", "moved.py": "moved = 1\n", str(lint_files.EXEMPT_LIST): ""})
        git("init")
        git("add", ".")
        git("commit", "-m", "Release")
        git("mv", "moved.py", "tools/renamed.py")
        write({"added.h": "int added();\n", "notes.md": "Text.\n"})
        git("add", ".")
        write({"untracked": "#!/bin/bash\n"})

    def test_a_moved_file_is_not_new(self) -> None:
        self.assertEqual(lint_files.source_files() - lint_files.old_by_history("HEAD"), {"added.h", "untracked"})

    def test_the_list_gives_the_same_answer_without_history(self) -> None:
        lint_files.record_moves("HEAD")
        shutil.rmtree(".git")
        self.assertEqual(lint_files.old_by_history("HEAD"), set())
        self.assertEqual(lint_files.source_files() - lint_files.old_by_list(), {"added.h", "untracked"})


@unittest.skipUnless(shutil.which(lint_cpp.CLANG_TIDY), "needs clang-tidy, which tools/dev lint installs")
class Batches(InScratchTree):
    def check(self, files: dict[str, str]) -> tuple[bool, str]:
        commands = [{"file": "../a.cpp", "command": "c++ -std=c++23 -I.. -c ../a.cpp"}]
        write({**files, "old.h": "int* const old = 0;\n", "build/compile_commands.json": json.dumps(commands)})
        shutil.copy(ROOT / ".clang-tidy", ".")
        with contextlib.redirect_stdout(io.StringIO()) as output:
            return lint_cpp.check(list(files), Path("build").resolve()), output.getvalue()

    def test_findings_in_new_sources_and_headers_are_reported(self) -> None:
        clean, output = self.check({"a.cpp": "int* a = 0;\n", "b.h": "inline int* b = 0;\n"})
        self.assertFalse(clean)
        self.assertRegex(output, r"a.cpp:1:.*modernize-use-nullptr")
        self.assertRegex(output, r"b.h:1:.*modernize-use-nullptr")

    def test_findings_in_exempt_headers_are_not(self) -> None:
        self.assertEqual(self.check({"a.cpp": '#include "old.h"\n'}), (True, ""))

    def test_files_that_clash_in_a_batch_are_checked_apart(self) -> None:
        self.assertEqual(self.check({"a.cpp": "static int same;\n", "b.cpp": "static long same;\n"}), (True, ""))

    def test_a_file_that_does_not_compile_fails(self) -> None:
        self.assertFalse(self.check({"a.cpp": "int a;\n", "b.cpp": "nonsense\n"})[0])


if __name__ == "__main__":
    support.main()
