# SPDX-License-Identifier: Apache-2.0
"""A homed outside a lab, for tests that choose its command line."""
import os
import socket
import subprocess
import tempfile
from pathlib import Path

from support import OMCTL, Node, end, wait_for

HOMED = str(Path(OMCTL).parent / "../homed/homed")


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"127.0.0.1:{probe.getsockname()[1]}"


class LoneHomed(Node):
    def __init__(self, *options: str) -> None:
        self.directory = tempfile.TemporaryDirectory(prefix="omig-commands-")
        super().__init__(self.directory.name)
        self.process: subprocess.Popen[bytes] | None = None
        self.restart(*options)

    def __enter__(self) -> "LoneHomed":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        self.directory.cleanup()

    def stop(self) -> None:
        if self.process:
            end(self.process)

    def restart(self, *options: str) -> None:
        self.stop()
        speed = [] if "--speed" in options else ["--speed", "1"]
        with open(self.dir / "homed.log", "wb") as log:
            self.process = subprocess.Popen([HOMED, "--foreground", "--state-dir", str(self.dir), *speed, *options],
                                            stderr=log, env={**os.environ, "OMIG_SHARED_MACHINE": "1"})
        wait_for("homed", self.answers)

    def answers(self) -> bool:
        assert self.process and self.process.poll() is None, self.log()
        try:
            return bool(self.ask("ping")["ok"])
        except OSError:
            return False

    def log(self) -> str:
        return (self.dir / "homed.log").read_text()

    def token(self) -> str:
        return self.omctl("cluster", "invite").stdout.strip()
