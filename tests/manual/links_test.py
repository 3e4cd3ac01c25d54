#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that links between pages resolve, and that every page cited in the source exists. Prints TAP."""
import os
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = [".ci", "docs", "examples", "homed", "lib", "preload", "share", "tests", "tools"]
LINK = re.compile(r"\]\(([^)\s]+)\)")
# A page is cited by its path below docs/, or by its bare name. A bare name in quotes is part of a path that a program
# builds.
CITATION = re.compile(r'(?<![\w/$.-])(docs/[\w/-]+\.md|(?<!")[A-Za-z]+\.md)\b')
SOURCE_PATH = re.compile(r"`((?:examples|homed|lib|preload|tests|tools)/[\w/.-]+\.(?:h|cpp|py|c))`")
WIDTH = 100
GENERATED = ROOT / "docs/reference/syscalls.md"


def files():
    yield from (path for path in ROOT.iterdir() if path.is_file())
    for folder in FOLDERS:
        for parent, children, names in os.walk(ROOT / folder):
            children[:] = [child for child in children if child not in ("corpus", "__pycache__", ".mypy_cache")]
            yield from (Path(parent, name) for name in names)


def pages():
    return [path for path in files() if path.suffix == ".md"]


def lines(path):
    """Yields each line with its place, as FILE:NUMBER."""
    for number, line in enumerate(path.read_text(encoding="utf-8", errors="replace").splitlines(), 1):
        yield f"{path.relative_to(ROOT)}:{number}", line


def anchors(page):
    headings = (line.lstrip("#").strip() for _, line in lines(page) if line.startswith("#"))
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links(page):
    """Yields the place, target and anchor of each relative link."""
    for place, line in lines(page):
        for link in LINK.findall(line):
            if "://" not in link:
                name, _, anchor = link.partition("#")
                yield place, (page.parent / name).resolve() if name else page, anchor


def links_resolve():
    for page in pages():
        for place, target, anchor in links(page):
            if not target.exists():
                yield f"{place}: {target} does not exist"
            elif anchor and anchor not in anchors(target):
                yield f"{place}: {target.name} has no heading #{anchor}"


def cited_pages_exist():
    known = {name for page in pages() for name in (page.name, str(page.relative_to(ROOT)))}
    for path in files():
        for place, line in lines(path):
            yield from (f"{place}: {name} does not exist" for name in CITATION.findall(line) if name not in known)


def cited_sources_exist():
    for page in pages():
        for place, line in lines(page):
            missing = (name for name in SOURCE_PATH.findall(line) if not (ROOT / name).exists())
            yield from (f"{place}: {name} does not exist" for name in missing)


def page_names_are_in_lower_case():
    yield from (f"{page}: rename it" for page in pages() if page.parent != ROOT and page.name != page.name.lower())


def only_the_page_on_upgrading_names_commits():
    upgrading = ROOT / "docs/guide/upgrading.md"
    commits = re.findall(r"\| ([0-9a-f]{7}) \|", upgrading.read_text())
    for path in files():
        if path.suffix in (".md", ".mdoc") and path != upgrading:
            yield from (f"{place}: use the release's number" for place, line in lines(path)
                        if any(commit in line for commit in commits))


def every_page_is_in_an_index():
    listed = {target for index in ("README.md", "ARCHITECTURE.md") for _, target, _ in links(ROOT / index)}
    for page in pages():
        if ROOT / "docs" in page.parents and page not in listed:
            yield f"{page.relative_to(ROOT)}: neither README.md nor ARCHITECTURE.md links to it"


def lines_fit_a_terminal():
    for page in pages():
        for place, line in lines(page):
            if len(line) > WIDTH and not line.startswith("|") and page != GENERATED:
                yield f"{place}: {len(line)} columns, more than {WIDTH}"


def main():
    checks = [links_resolve, cited_pages_exist, cited_sources_exist, page_names_are_in_lower_case,
              only_the_page_on_upgrading_names_commits, every_page_is_in_an_index, lines_fit_a_terminal]
    print(f"1..{len(checks)}")
    failed = False
    for number, check in enumerate(checks, 1):
        problems = list(check())
        print(f"{'not ok' if problems else 'ok'} {number} {check.__name__}")
        for problem in problems:
            print(f"# {problem}")
        failed = failed or bool(problems)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
