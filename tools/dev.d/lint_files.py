# SPDX-License-Identifier: Apache-2.0
"""Decides which files the linters check: source files that were added after the first release.

A file that has only moved is not new, which git's rename detection can tell. Clones without the release's commit, and
tarballs, cannot ask git, so a checked-in list also names the exempt files under their present paths.
"""
import enum
import os
import subprocess
from pathlib import Path

BASELINE = "540c51f"
EXEMPT_LIST = Path("tools/dev.d/lint_exempt.txt")
EXEMPT_HEAD = f"# Source files from {BASELINE}, which are not linted. Written by `tools/dev lint --record-moves`.\n"


class Language(enum.Enum):
    C_FAMILY = enum.auto()
    PYTHON = enum.auto()
    SHELL = enum.auto()
    JAVASCRIPT = enum.auto()


SUFFIXES = {".c": Language.C_FAMILY, ".cpp": Language.C_FAMILY, ".h": Language.C_FAMILY, ".py": Language.PYTHON,
            ".sh": Language.SHELL, ".js": Language.JAVASCRIPT, ".ts": Language.JAVASCRIPT}


def language_of(name: str) -> Language | None:
    path = Path(name)
    if name.startswith("tests/fuzz/corpus/") or path.is_symlink() or not path.is_file():
        return None
    if path.suffix:
        return SUFFIXES.get(path.suffix)
    with path.open("rb") as file:
        first_line = file.readline(200).rstrip()
    if not first_line.startswith(b"#!"):
        return None
    if b"python" in first_line:
        return Language.PYTHON
    return Language.SHELL if first_line.endswith(b"sh") else None


def git_paths(command: str, *arguments: str) -> set[str] | None:
    """Returns the paths that a git command lists, or None if it fails."""
    done = subprocess.run(["git", command, "-z", *arguments], capture_output=True, text=True, check=False)
    return set(done.stdout.split("\0")) - {""} if done.returncode == 0 else None


def source_files() -> set[str]:
    names = git_paths("ls-files", "--cached", "--others", "--exclude-standard")
    if not names:
        tops = [top for top in os.listdir() if top != ".git" and not top.startswith("build")]
        names = {str(path) for top in tops for path in [Path(top), *Path(top).rglob("*")]}
    return {name for name in names if language_of(name)}


def old_by_history(baseline: str = BASELINE) -> set[str]:
    """Returns the present paths of the baseline's source files, or nothing if this clone lacks the baseline."""
    added = git_paths("diff", "--find-renames", "-l0", "--name-only", "--diff-filter=A", baseline, "--")
    if added is None:
        return set()
    return {name for name in (git_paths("ls-files") or set()) - added if language_of(name)}


def old_by_list() -> set[str]:
    return {line for line in EXEMPT_LIST.read_text().splitlines() if not line.startswith("#")}


def record_moves(baseline: str = BASELINE) -> None:
    names = (old_by_list() | old_by_history(baseline)) & source_files()
    EXEMPT_LIST.write_text(EXEMPT_HEAD + "".join(name + "\n" for name in sorted(names)))
