#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""The package's service under a real systemd, and the live image on two PCs, all in QEMU."""
import json
import shlex
import subprocess
import tempfile
import unittest
from pathlib import Path

import support
from hosts import SUMMING
from machine import FAST_BOOT, Server, start_pc, wait_long
from support import ROOT

OVMF = Path("/usr/share/ovmf/OVMF.fd")
INSTALL = f"dpkg --install /host{ROOT}/build/packages/omig_*.deb"
# Only omig's programs count as load, because the server also runs the test's commands and a second homed.
CONFIGURE = """printf '%s\\n' 'HOMED_OPTIONS="--id 1 --listen 192.0.2.1 --speed 1"' OMIG_SHARED_MACHINE=1 \\
    >/etc/default/omig; systemctl restart omig"""


@support.needs("qemu-system-x86_64", "mmdebstrap", "grub-mkrescue", "dh")
class WithServer(unittest.TestCase):
    place: Path
    server: Server

    @classmethod
    def setUpClass(cls) -> None:
        cls.place = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="omig-machines-")))
        subprocess.run([ROOT / "tools/dev.d/package"], check=True, stdout=subprocess.DEVNULL)
        cls.build_image("plain")
        cls.server = cls.enterClassContext(Server(cls.place))
        cls.server.run(INSTALL)

    @classmethod
    def build_image(cls, name: str, *options: str) -> Path:
        subprocess.run([ROOT / "tools/dev.d/image", "--output", cls.place / name, *options], check=True)
        return cls.place / name

    def start_summing(self, prefix: str = "") -> int:
        """Starts a program that finish_summing() ends, and returns its pid."""
        self.server.run(f"""
            cd /run; rm -f in out; mkfifo in; : >out
            sleep infinity >in & echo $! >writer
            {prefix} LD_PRELOAD=libomig.so OMIG_JOB=lock perl -e {shlex.quote(SUMMING)} <in >out 2>&1 &
            until [[ -s out ]]; do sleep 1; done; echo 20 >in""")
        return int(self.server.run("cat /run/out"))

    def finish_summing(self, pid: int) -> None:
        self.server.run("cd /run; echo 22 1<>in; kill $(<writer)")
        self.server.wait_until(f"[[ ! -e /proc/{pid} ]]")
        self.assertEqual(self.server.run("cat /run/out").split(), [str(pid), "42"])


class Service(WithServer):
    def state(self, name: str) -> str:
        return self.server.run(f"systemctl show --value -p {name} omig")

    def test_1_it_waits_to_be_configured_and_a_usage_error_is_final(self) -> None:
        self.assertEqual((self.state("ActiveState"), self.state("UnitFileState")), ("inactive", "disabled"))
        self.assertNotEqual(self.server.attempt("systemctl start omig")[0], 0)
        self.assertEqual((self.state("SubState"), self.state("ExecMainStatus")), ("failed", "2"))
        self.server.wait_until("journalctl -t homed | grep 'needs --id'")

    def test_2_it_answers_as_soon_as_it_has_started(self) -> None:
        self.server.run(CONFIGURE + "; omctl nodes; omctl doctor")
        self.assertEqual(self.state("Type"), "notify")
        self.assertIn("192.0.2.1:7946", self.server.run("cat /run/omig/homed.log"))

    def test_3_a_users_homed_says_how_to_survive_the_logout(self) -> None:
        server = self.server
        server.add_hosts_programs()
        server.run("""useradd -m ann; ldconfig
                      printf 'account required pam_permit.so\\nsession required pam_systemd.so\\n' >/etc/pam.d/test""")
        login = "systemd-run --quiet --wait --pipe --uid=ann -p PAMName=test -p KillMode=process "
        start = login + "homed --id 9 --listen 127.0.0.1:"
        self.assertIn("loginctl enable-linger", server.run(start + "7001"))
        server.wait_until("[[ ! -e /run/user/1000 ]]")
        server.run("loginctl terminate-user ann || true; rm -r /home/ann/.local; loginctl enable-linger ann")
        self.assertNotIn("linger", server.run(start + "7002"))
        server.wait_until("[[ $(loginctl show-user --value -p State ann) != active ]]")
        self.assertIn("127.0.0.1:7002", server.run(login + "omctl nodes --json"))

    def test_4_a_limited_guest_outlives_an_upgrade_and_a_crash_and_is_sent_home_at_removal(self) -> None:
        server, home = self.server, "OMIG_DIR=/run/home"
        server.run(f"""{CONFIGURE}; omctl set guest_mb 300
                       {home} OMIG_SHARED_MACHINE=1 homed --id 2 --name home --speed 1 --no-balance --listen 192.0.2.1:7000
                       {home} omctl join $(omctl cluster invite 2>/dev/null)""")
        pid = self.start_summing(home)
        server.wait_until(f"{home} omctl migrate {pid} server")
        limits = "grep -H . $(find /sys/fs/cgroup -path '*/omig-guests-*/guests/memory.high')"
        limited = server.run(limits)
        self.assertRegex(limited, rf"^/sys/fs/cgroup/system.slice/omig-guests.service/\S+:{300 << 20}$")
        for disturbance in INSTALL, "systemctl kill --kill-whom=main --signal=KILL omig":
            before = self.state("MainPID")
            server.run(disturbance)
            wait_long("a new homed", lambda: self.state("MainPID") != before and self.state("SubState") == "running")
            server.wait_until(f"omctl ps --json | grep '\"pid\":{pid},'")
            self.assertEqual((server.run(f"{home} omctl where {pid}"), server.run(limits)), ("server", limited))
        server.run("cp /usr/bin/omctl /run; dpkg --remove omig")
        self.assertEqual(self.state("ActiveState"), "inactive")
        self.assertEqual(server.run(f"{home} /run/omctl where {pid}"), "home")
        self.finish_summing(pid)


@support.needs("octave-cli")
@unittest.skipUnless(OVMF.exists(), "needs ovmf, which tools/dev test --all installs")
class LiveImage(WithServer):
    PC1, PC2 = "pc-525400000001", "pc-525400000002"

    def members(self) -> dict[str, str]:
        nodes = json.loads(self.server.run("omctl nodes --json"))
        self.assertEqual(nodes["lost"], [])
        return {node["name"]: node["id"] for node in nodes["nodes"] if node["state"] == "up" and not node["self"]}

    def run_thesis_job(self) -> None:
        job = ["octave-cli", "-q", "--no-history", f"{ROOT}/examples/atmosphere.m", "5"]
        subprocess.run([*job, self.place], check=True, stdout=subprocess.DEVNULL, env={"ATMOSPHERE_LOOK_S": "0"})
        job[3] = "/host" + job[3]
        self.server.add_hosts_programs()
        self.server.run(f"ATMOSPHERE_LOOK_S=0 omctl run -- {shlex.join(job)} /run")
        self.assertEqual(self.server.run("cat /run/atmosphere.txt"),
                         (self.place / "atmosphere.txt").read_text().strip())
        moves = [json.loads(line) for line in self.server.run("omctl log -n 1000 --json").splitlines()]
        self.assertLessEqual({self.PC1, self.PC2}, {move["to"] for move in moves if move["ok"]}, moves)

    def test_pcs_join_work_switch_off_and_are_revoked(self) -> None:
        server, place = self.server, self.place
        token = server.run(CONFIGURE + "; omctl cluster invite --name stick --uses 2 2>/dev/null")
        iso = self.build_image("stick", "--token", token) / "omig-live.iso"
        disk = place / "disk"
        disk.write_bytes(bytes(1 << 20))
        cd = self.enterContext(start_pc(place, 1, "-cdrom", iso, "-drive", f"file={disk},format=raw", "-boot", "d"))
        stick = self.enterContext(start_pc(place, 2, "-bios", OVMF, "-device", "qemu-xhci", "-device",
                                           "usb-storage,drive=stick", "-drive",
                                           f"if=none,id=stick,file={iso},format=raw,readonly=on"))
        for pc in cd, stick:
            pc.wait_until_shown("Joined.")
        members = self.members()
        self.assertEqual(sorted(members), [self.PC1, self.PC2])
        self.run_thesis_job()

        pid = self.start_summing()
        server.wait_until(f"omctl migrate {pid} {self.PC1}")
        cd.press_power_button()
        self.assertEqual((server.run(f"omctl where {pid}"), list(self.members())), ("server", [self.PC2]))
        self.assertEqual(disk.read_bytes(), bytes(1 << 20))

        # The token has admitted both of its nodes, and must outlive a restart of homed.
        server.run("systemctl restart omig")
        pxe = self.enterContext(start_pc(place, 1, "-kernel", place / "plain/vmlinuz", "-initrd",
                                         place / "plain/initrd.img", "-append",
                                         f"{FAST_BOOT} omig.token={token}"))
        pxe.wait_until_shown("Joined.")
        wait_long("both PCs", lambda: self.members() == members)

        server.wait_until(f"omctl migrate {pid} {self.PC1}")
        server.run("omctl cluster revoke --token stick")
        server.wait_until(f"[[ $(omctl where {pid}) == server ]]")
        self.assertNotEqual(server.attempt(f"omctl migrate {pid} {self.PC2}")[0], 0)
        self.finish_summing(pid)


if __name__ == "__main__":
    support.main()
