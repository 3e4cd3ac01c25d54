# SPDX-License-Identifier: Apache-2.0
"""A QEMU machine with one of Debian's kernels that runs homed on a lab's bridge, for tools/dev.d/machines."""
import datetime
import os
import shlex
import socket
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from lab import BUILD, ROOT, Failed

SHELL_PORT = 1000


def accelerator() -> str:
    """Some virtual machines have a /dev/kvm without help from the processor, under which no ordinary kernel boots."""
    has_help = not {"vmx", "svm"}.isdisjoint(Path("/proc/cpuinfo").read_text().split())
    return "kvm" if has_help and os.access("/dev/kvm", os.W_OK) else "tcg"


@dataclass(frozen=True)
class Model:
    name: str
    metapackage: str
    cpu: str
    cpus: int
    clock_ahead_s: int
    security_module: str

    @property
    def folder(self) -> Path:
        return Path(BUILD) / "machines" / self.name

    def make_boot_files(self) -> None:
        """This may download a kernel, which a lab's network cannot."""
        subprocess.run([f"{ROOT}/tools/dev.d/boot_files", self.metapackage, self.folder], check=True)


def is_offered(metapackage: str) -> bool:
    return subprocess.run(["apt-cache", "show", metapackage], capture_output=True, check=False).returncode == 0


class VirtualMachine:
    """The constructor begins the boot. The caller must be in the network of a lab's node, and must call `stop`."""

    def __init__(self, model: Model, number: int, network: str, bridge_holder: int) -> None:
        self.name = model.name
        self.security_module = model.security_module
        self.address = f"{network}.{number}"
        self.folder = model.folder
        (self.folder / "job").write_text(f"""
export PATH={BUILD}/tools:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root OMIG_DIR=/run/omig OMIG_BUILD={BUILD} TMPDIR=/run
busybox ip addr add {self.address}/24 dev eth0 && busybox ip link set eth0 up
{BUILD}/homed/homed --id {number} --name {model.name} --listen {self.address} --no-balance --speed 1
exec busybox nc -ll -p {SHELL_PORT} -e /bin/bash
""")
        beside_bridge = ["nsenter", "--net", "--target", str(bridge_holder)]
        tap = f"tap{number}"
        subprocess.run([*beside_bridge, "ip", "-batch", "-"], text=True, check=True,
                       input=f"tuntap add {tap} mode tap\nlink set {tap} master br0 up\n")
        clock = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=model.clock_ahead_s)
        with open(self.folder / "console.log", "wb") as console:
            self.qemu = subprocess.Popen([
                *beside_bridge, "setpriv", "--pdeathsig", "KILL",
                "qemu-system-x86_64", "-M", "pc", "-cpu", model.cpu, "-smp", str(model.cpus),
                "-m", "768", "-accel", accelerator(), "-nographic", "-no-reboot",
                "-rtc", f"base={clock:%Y-%m-%dT%H:%M:%S}", "-kernel", str(self.folder / "vmlinuz"),
                "-initrd", str(self.folder / "initramfs"),
                "-append", "console=ttyS0 quiet panic=1 mitigations=off tsc=reliable "
                f"security={model.security_module.lower()}",
                "-netdev", f"tap,id=net,ifname={tap},script=no,downscript=no",
                "-device", f"virtio-net-pci,netdev=net,romfile=,mac=02:77:00:01:00:{number:02x}",
                "-virtfs", "local,path=/,mount_tag=root,security_model=none,readonly=on,multidevs=remap",
            ], stdin=subprocess.DEVNULL, stdout=console, stderr=console, start_new_session=True)

    def await_boot(self) -> None:
        deadline = time.monotonic() + 600
        while self.qemu.poll() is None and time.monotonic() < deadline:
            try:
                socket.create_connection((self.address, SHELL_PORT), 5).close()
                return
            except OSError:
                time.sleep(1)
        raise Failed(f"{self.name} has not booted; see {self.folder}/console.log")

    def run(self, words: list[str]) -> str:
        """Returns all that the command has printed."""
        with socket.create_connection((self.address, SHELL_PORT), 3600) as link, link.makefile() as output:
            # busybox nc ignores SIGCHLD, under which no exit status can be had.
            link.sendall(f"exec env --default-signal=CHLD {shlex.join(words)} </dev/null 2>&1\n".encode())
            return output.read()

    def stop(self) -> None:
        self.qemu.kill()
        self.qemu.wait()
