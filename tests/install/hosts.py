# SPDX-License-Identifier: Apache-2.0
"""Stand-ins for a site's machines: the namespaces of a lab, with an ordinary user and an omig in a shared folder."""
import os
import shlex
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

from support import OMCTL, Lab, run

BUILD = Path(OMCTL).resolve().parents[1]
UID = 1_000_000 + os.getpid()  # Tests that run at the same time have different users.
needs_root = unittest.skipIf(os.geteuid() != 0, "needs root for namespaces")

# It runs until its stdin ends, and prints the sum of the numbers that it has read.
SUMMING = "$| = 1; print qq($$\\n); $sum += $_ while <STDIN>; print qq($sum\\n)"


class Hosts(Lab):
    """Each host has its own network, name and directory for temporary files. The lab's homeds only occupy port 7946."""

    def __init__(self, count: int) -> None:
        super().__init__(count)
        self.shared = Path(self.stack.enter_context(tempfile.TemporaryDirectory(prefix="omig-hosts-")))
        self.stack.callback(self.command, "down")  # The daemons end before their files go.
        self.shared.chmod(0o755)
        self.home = self.users_directory("home")
        self.tmp = {number: self.users_directory(f"tmp{number}") for number in range(1, count + 1)}
        (self.shared / "passwd").write_text(f"root:x:0:0::/root:/bin/sh\nann:x:{UID}:{UID}::{self.home}:/bin/sh\n")
        subprocess.run(["meson", "install", "--no-rebuild", "--quiet", "-C", BUILD, "--destdir", self.shared / "omig"],
                       check=True, stdout=subprocess.DEVNULL)
        (self.omctl,) = (str(path) for path in self.shared.glob("omig/**/bin/omctl"))

    def users_directory(self, name: str) -> Path:
        path = self.shared / name
        path.mkdir()
        os.chown(path, UID, UID)
        return path

    def ip(self, number: int) -> str:
        return self.address(number).partition(":")[0]

    def as_root(self, number: int, *command: object, setup: str = ":") -> list[str]:
        """Returns a command line for this host. `setup` is a shell command that may mount things for it."""
        script = f'mount --bind {self.shared}/passwd /etc/passwd && {setup} && cd {self.home} && exec "$@"'
        return self.on(number, "env", "-i", f"PATH={Path(self.omctl).parent}:/usr/bin:/bin:/usr/sbin:/sbin",
                       f"HOME={self.home}", f"TMPDIR={self.tmp[number]}", f"XDG_RUNTIME_DIR={self.home}",
                       "unshare", "--mount", "sh", "-c", script, "sh", *map(str, command))

    def as_user(self, number: int, *command: object, setup: str = ":") -> list[str]:
        return self.as_root(number, "setpriv", f"--reuid={UID}", f"--regid={UID}", "--clear-groups", *command,
                            setup=setup)

    def shell(self, line: str, status: int | None = 0) -> subprocess.CompletedProcess[str]:
        """Runs a command line as the user on the first host."""
        done = run(*self.as_user(1, *shlex.split(line)))
        assert status in (None, done.returncode), done
        return done

    def spawn(self, command: list[str], **options: Any) -> subprocess.Popen[str]:
        process = subprocess.Popen(command, text=True, **{"stdin": subprocess.DEVNULL, **options})
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def leftovers(self) -> list[str]:
        """Returns the temporary files of all hosts, and the user's running programs of omig."""
        found = [str(path) for folder in self.tmp.values() for path in folder.iterdir()]
        for line in run("ps", "-o", "stat=,comm=,pid=", "-u", str(UID)).stdout.splitlines():
            state, name = line.split()[:2]
            if name.startswith(("homed", "omig", "omctl")) and not state.startswith("Z"):
                found.append(line)
        return found
