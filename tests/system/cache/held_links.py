# SPDX-License-Identifier: Apache-2.0
"""Holds back the data of one TCP connection of node 1, as a network does that loses its packets."""
import json
import os
import re
import shutil
import subprocess
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from workers import Worker, until

TO_HOME, FROM_HOME = ("input", "tcp sport {1} tcp dport {0}"), ("output", "tcp sport {0} tcp dport {1}")
Link = tuple[int, int]  # The port at home, and that on the visited node.


def skip_unless_links_can_be_held() -> None:
    """In any other kind of lab the rules would be those of the whole machine."""
    lab = json.loads((Path(os.environ["OMIG_DIR"]).parent / "lab.json").read_text())
    if os.getuid() != 0 or lab["mode"] != "namespaces" or not shutil.which("nft"):
        raise unittest.SkipTest("needs root, nft, and nodes with networks of their own")


def bytes_sent(owner: str, *selection: str) -> dict[Link, int]:
    lines = subprocess.check_output(["ss", "-tnpiHO", "state", "established", *selection], text=True).splitlines()
    return {tuple(map(int, re.findall(r"\.\d+:(\d+) ", line)[:2])): sum(map(int, re.findall(r"bytes_sent:(\d+)", line)))
            for line in lines if owner in line}


def links_of(worker: Worker) -> dict[Link, int]:
    """Returns how much home has sent on the link of each thread and on the signal link."""
    return bytes_sent(f",pid={worker.pid},")


def first_threads_link(worker: Worker) -> set[Link]:
    """It is the one that carries a long step."""
    before, padding = links_of(worker), 4000
    worker.run("0" + " " * padding)
    return {link for link, sent in links_of(worker).items() if sent - before[link] > padding}


def file_servers_link() -> set[Link]:
    """Of the mover's connections, only this one comes in through homed's port."""
    return set(bytes_sent('"omig-host"', "sport", "7946"))


class Hold:
    def __init__(self, table: str | None) -> None:
        self.table = table

    def await_data(self) -> None:
        """Waits until something has been held back."""
        if self.table:
            until(lambda: "packets 0 " not in subprocess.check_output(["nft", f"list table {self.table}"], text=True))


@contextmanager
def held(worker: Worker, links: set[Link], direction: tuple[str, str]) -> Iterator[Hold]:
    """Acknowledgements pass, and TCP sends the data again afterwards. A worker at home has no link to hold."""
    if not worker.place:
        yield Hold(None)
        return
    [link], (hook, ports) = links, direction
    table = f"ip held_{link[0]}_{link[1]}"
    subprocess.run(["nft", f"add table {table}; add chain {table} c {{ type filter hook {hook} priority 0; }};"
                           f"add rule {table} c {ports.format(*link)} tcp flags psh counter drop"], check=True)
    try:
        yield Hold(table)
    finally:
        subprocess.run(["nft", f"delete table {table}"], check=True)
