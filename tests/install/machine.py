# SPDX-License-Identifier: Apache-2.0
"""Virtual machines for the tests of the service and the live image."""
import base64
import contextlib
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar

from support import ROOT, end

PARTS = ROOT / "build/image/parts"
LIMIT_S = 900  # Emulated machines on a busy one are slow. This only keeps a failing test from hanging.
FAST_BOOT = "quiet console=ttyS0 panic=1 mitigations=off tsc=reliable no_timer_check systemd.mask=modprobe@.service"
T = TypeVar("T")

SERVER_FILES = {
    "etc/hostname": "server\n",
    "etc/systemd/system/shell.service":
        "[Service]\nExecStart=/bin/bash /shell\nStandardInput=tty\nTTYPath=/dev/ttyS1\nStandardError=null\n",
    # It executes each line, which is in base64, and answers with a line of the status and the output.
    "shell": """stty raw -echo; export HOME=/root; echo ready
        while read -r line; do
          setsid bash -ec "$(base64 -d <<<"$line")" </dev/null >/tmp/output 2>&1
          echo "$? $(base64 -w0 /tmp/output)"
        done""",
}
SERVER_MODULES = ["netfs", "fscache", "9pnet", "9pnet_virtio", "9p", "overlay"]


def accelerator() -> str:
    """Some virtual machines have a /dev/kvm without help from the processor, under which no ordinary kernel boots."""
    has_help = not {"vmx", "svm"}.isdisjoint(Path("/proc/cpuinfo").read_text().split())
    return "kvm" if has_help and os.access("/dev/kvm", os.W_OK) else "tcg"


def wait_long(what: str, probe: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + LIMIT_S
    while not (result := probe()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(1)
    return result


class Machine:
    def __init__(self, place: Path, name: str, *options: object, prefix: Sequence[str] = ()) -> None:
        self.console = place / f"{name}.console"
        self.monitor = place / f"{name}.monitor"
        self.console.write_text("")
        self.process = subprocess.Popen(
            [*prefix, "setpriv", "--pdeathsig", "KILL",
             "qemu-system-x86_64", "-accel", accelerator(),
             "-nodefaults", "-vga", "std", "-display", "none", "-no-reboot", "-serial", f"file:{self.console}",
             "-monitor", f"unix:{self.monitor},server=on,wait=off", *map(str, options)], stdin=subprocess.DEVNULL)

    def __enter__(self) -> "Machine":
        return self

    def __exit__(self, *_: object) -> None:
        end(self.process)

    def wait_until_shown(self, text: str) -> None:
        def is_shown() -> bool:
            shown = self.console.read_text(errors="replace")
            assert self.process.poll() is None, shown
            return text in shown
        wait_long(f"{text!r} in {self.console}", is_shown)

    def press_power_button(self) -> None:
        """Returns when the machine is off."""
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.connect(str(self.monitor))
            monitor.sendall(b"system_powerdown\n")
            self.process.wait(LIMIT_S)


def server_initrd(place: Path) -> Path:
    """Returns the live image's Debian without omig, and with what the test needs to command it."""
    files = place / "server"
    for name, text in SERVER_FILES.items():
        (files / name).parent.mkdir(parents=True, exist_ok=True)
        (files / name).write_text(text)
    shutil.copy(ROOT / "tools/live/root/init", files)
    for module in SERVER_MODULES:
        shutil.copy(next(PARTS.glob(f"kernel/lib/modules/*/kernel/**/{module}.ko*")), files)
    archive = subprocess.check_output("find . -mindepth 1 | cpio --quiet -o -H newc -R 0:0 | zstd -q", shell=True,
                                      cwd=files)
    initrd = place / "server.img"
    initrd.write_bytes((PARTS / "base.cpio.zst").read_bytes() + (PARTS / "modules.cpio.zst").read_bytes() + archive)
    return initrd


class Server(Machine):
    """It has systemd, no network, and this machine's files in /host."""

    def __init__(self, place: Path) -> None:
        with socket.socket(socket.AF_UNIX) as listener, contextlib.ExitStack() as undo:
            listener.bind(str(place / "shell"))
            listener.listen()
            listener.settimeout(LIMIT_S)
            super().__init__(
                place, "server", "-cpu", "SandyBridge", "-m", 1536, "-kernel", PARTS / "vmlinuz", "-initrd",
                server_initrd(place), "-append", f"{FAST_BOOT} systemd.wants=shell.service",
                "-serial", f"unix:{place}/shell",
                "-virtfs", "local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap")
            undo.push(self)
            link = listener.accept()[0]
            link.settimeout(LIMIT_S)
            self.shell = link.makefile("rw")
            assert self.shell.readline().endswith("ready\n")
            self.run(f"""
                modprobe virtio_pci
                for module in {' '.join(SERVER_MODULES)}; do insmod /$module.ko*; done
                mkdir -p /host /overlay/usr /overlay/work
                mount -t 9p -o trans=virtio,version=9p2000.L,msize=262144,cache=loose,ro host /host""")
            undo.pop_all()

    def add_hosts_programs(self) -> None:
        self.run("mount -t overlay -o lowerdir=/usr:/host/usr,upperdir=/overlay/usr,workdir=/overlay/work none /usr")
        # A container has this file, and with it the server's dpkg would not restart services.
        self.run("rm -f /usr/sbin/policy-rc.d")

    def attempt(self, script: str) -> tuple[int, str]:
        print(base64.b64encode(script.encode()).decode(), file=self.shell, flush=True)
        status, _, output = self.shell.readline().partition(" ")
        return int(status), base64.b64decode(output).decode(errors="replace").strip()

    def run(self, script: str) -> str:
        status, output = self.attempt(script)
        assert status == 0, (script, status, output)
        return output

    def wait_until(self, script: str) -> None:
        wait_long(script, lambda: self.attempt(script)[0] == 0)
