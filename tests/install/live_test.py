#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""Two unlike PCs in QEMU boot the live image. They are on the bridge of a lab, whose one node has Octave."""
import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

import support
from hosts import needs_root
from machine import FAST_BOOT, LIMIT_S, Machine, wait_long
from support import ROOT, Lab, end, exchange

OVMF = Path("/usr/share/ovmf/OVMF.fd")
PC1, PC2 = "pc-525400000001", "pc-525400000002"
# An emulated processor cannot hide its features, and its measured speed depends on this machine's load. It executes
# OpenSSL's integer code faster than its vector code.
SETTINGS = f"{FAST_BOOT} omig.set=mixed_cpus=on omig.set=speed=1 systemd.setenv=OPENSSL_ia32cap=0:0"
# Emulation makes the string instructions slow that ERMS announces.
MODELS = {1: "IvyBridge,erms=off", 2: "EPYC"}
OCTAVE = ["octave-cli", "-q", "--no-history"]


def beside(pid: int) -> list[str]:
    return ["nsenter", "--net", f"--target={pid}"]


@needs_root
@support.needs("qemu-system-x86_64", "mmdebstrap", "grub-mkrescue", "dh", "busybox", "octave-cli")
@unittest.skipUnless(OVMF.exists(), "needs ovmf, which tools/dev test --all installs")
class LiveImage(unittest.TestCase):
    def setUp(self) -> None:
        self.place = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="omig-live-")))
        subprocess.run([ROOT / "tools/dev.d/package"], check=True, stdout=subprocess.DEVNULL)
        # With more CPU time the node would finish the job before an emulated PC has received it.
        self.lab = self.enterContext(Lab(1, "--cpu", "5"))
        self.home = self.lab[1]
        self.home.omctl("set", "cpu_baseline", "auto")
        self.token = self.home.omctl("cluster", "invite", "--name", "stick", "--uses", 2).stdout.strip()
        for name, options in {"plain": [], "stick": ["--token", self.token, "--append", SETTINGS]}.items():
            subprocess.run([ROOT / "tools/dev.d/image", "--output", self.place / name, *options], check=True)
        record = json.loads(Path(self.lab.dir, "lab.json").read_text())
        self.at_bridge = beside(record["bridge_holder_pid"])
        for number in MODELS:
            subprocess.run([*self.at_bridge, "ip", "-batch", "-"], text=True, check=True,
                           input=f"tuntap add tap{number} mode tap\nlink set tap{number} master br0 up\n")
        self.serve_dhcp_and_boot_files(beside(record["nodes"][0]["holder_pid"]))

    def serve_dhcp_and_boot_files(self, at_node: list[str]) -> None:
        address = self.lab.address(1).partition(":")[0]
        network = address.rpartition(".")[0]
        (self.place / "plain/boot.ipxe").write_text(
            f"#!ipxe\nkernel vmlinuz initrd=initrd.img {SETTINGS} omig.token={self.token}\ninitrd initrd.img\nboot\n")
        (self.place / "leases").touch()
        (self.place / "dhcp.conf").write_text(
            f"interface eth0\nstart {network}.100\nend {network}.110\noption subnet 255.255.255.0\n"
            f"lease_file {self.place}/leases\npidfile {self.place}/pid\nboot_file http://{address}/boot.ipxe\n")
        for words in ("udhcpd", "-f", self.place / "dhcp.conf"), ("httpd", "-f", "-h", self.place / "plain"):
            self.addCleanup(end, subprocess.Popen([*at_node, "busybox", *words], stderr=subprocess.DEVNULL))

    def boot(self, number: int, card: str, *options: object) -> Machine:
        return self.enterContext(Machine(
            self.place, f"pc{number}", "-cpu", MODELS[number], "-m", 1024, *options,
            "-netdev", f"tap,id=lan,ifname=tap{number},script=no,downscript=no",
            "-device", f"{card},netdev=lan,mac=52:54:00:00:00:0{number}", prefix=self.at_bridge))

    def members(self) -> dict[str, int]:
        nodes = self.home.ask("nodes")["nodes"]
        return {node["name"]: node["id"] for node in nodes if node["state"] == "up" and not node["self"]}

    def where(self, program: subprocess.Popen[str]) -> str:
        return self.home.omctl("where", program.pid).stdout.strip()

    def move(self, program: subprocess.Popen[str], node: str) -> None:
        def has_moved() -> bool:
            done = subprocess.run([support.OMCTL, "migrate", "--json", str(program.pid), node], env=self.home.env,
                                  capture_output=True, text=True, timeout=LIMIT_S)
            answer = json.loads(done.stdout)
            # An emulated machine may take longer to start a host than its peer waits.
            self.assertTrue(answer["ok"] or answer.get("code") in ("busy", "node down"), answer)
            return bool(answer["ok"])
        wait_long(f"a move to {node}", has_moved)

    def send_octave_around(self) -> None:
        """The PCs get Octave's libraries, which takes them longer than the job lasts."""
        octave = self.lab.start(1, "omctl", "run", "--", *OCTAVE, "--eval", "disp(1); fflush(1); fgetl(stdin);",
                                stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert octave.stdout and octave.stdout.readline() == "1\n"
        for node in PC1, PC2:
            self.move(octave, node)
            self.move(octave, "node1")
        end(octave)

    def run_thesis_job(self) -> None:
        job = ["env", "ATMOSPHERE_LOOK_S=0", *OCTAVE, f"{ROOT}/examples/atmosphere.m", "1"]
        self.home.omctl("set", "balance", "on")
        for name, prefix in {"native": [], "spread": self.lab.on(1, "omctl", "run", "--")}.items():
            (self.place / name).mkdir(exist_ok=True)
            subprocess.run([*prefix, *job, self.place / name], check=True, stdout=subprocess.DEVNULL, timeout=LIMIT_S)
        self.assertEqual(*((self.place / name / "atmosphere.txt").read_bytes() for name in ("native", "spread")))
        self.home.omctl("set", "balance", "off")
        moves = [json.loads(line) for line in self.home.omctl("log", "-n", 1000, "--json").stdout.splitlines()]
        visited = {move["to"] for move in moves if move["ok"] and "atmosphere" in move["command"]}
        self.assertLessEqual({PC1, PC2}, visited, moves)

    def test_pcs_join_work_switch_off_and_are_revoked(self) -> None:
        iso, disk, content = self.place / "stick/omig-live.iso", self.place / "disk", os.urandom(1 << 20)
        disk.write_bytes(content)
        from_cd = self.boot(1, "e1000,romfile=", "-cdrom", iso, "-drive", f"file={disk},format=raw", "-boot", "d")
        from_stick = self.boot(2, "virtio-net-pci,romfile=", "-bios", OVMF, "-device", "qemu-xhci",
                               "-drive", f"if=none,id=stick,file={iso},format=raw,readonly=on",
                               "-device", "usb-storage,drive=stick")
        for pc in from_cd, from_stick:
            pc.wait_until_shown("Joined.")
            pc.wait_until_shown(" node1 ")
        wait_long("both PCs", lambda: sorted(self.members()) == [PC1, PC2])
        number = self.members()[PC1]
        self.send_octave_around()
        self.run_thesis_job()

        program = self.lab.echo(1)
        self.move(program, PC1)
        from_cd.press_power_button()
        self.assertEqual((self.where(program), self.home.ask("nodes")["lost"]), ("node1", []))
        self.assertNotIn(PC1, self.members())
        exchange(program)
        self.assertEqual(disk.read_bytes(), content)

        # The token has admitted both of its nodes, and must outlive a restart of homed.
        self.lab.restart_homed_alone(1)
        self.boot(1, "virtio-net-pci", "-boot", "n").wait_until_shown("Joined.")
        wait_long("the same PC", lambda: self.members().get(PC1) == number)

        self.move(program, PC1)
        self.home.omctl("cluster", "revoke", "--token", "stick")
        wait_long("the program's return", lambda: self.where(program) == "node1")
        exchange(program)
        self.assertEqual((self.members(), len(self.home.ask("cluster")["revoked"])), ({}, 2))


if __name__ == "__main__":
    support.main()
