#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""The package's service under a real systemd, in QEMU."""
import shlex
import subprocess
import tempfile
import unittest
from pathlib import Path

import support
from hosts import SUMMING
from machine import Server, wait_long
from support import ROOT

INSTALL = f"dpkg --install /host{ROOT}/build/packages/omig_*.deb"
# Only omig's programs count as load, because the server also runs the test's commands and a second homed.
CONFIGURE = """printf '%s\\n' 'HOMED_OPTIONS="--id 1 --listen 127.0.0.1 --speed 1"' OMIG_SHARED_MACHINE=1 \\
    >/etc/default/omig; systemctl restart omig"""


@support.needs("qemu-system-x86_64", "mmdebstrap", "grub-mkrescue", "dh", "apparmor_parser")
class Service(unittest.TestCase):
    place: Path
    server: Server

    @classmethod
    def setUpClass(cls) -> None:
        cls.place = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="omig-service-")))
        subprocess.run([ROOT / "tools/dev.d/package"], check=True, stdout=subprocess.DEVNULL)
        subprocess.run([ROOT / "tools/dev.d/image", "--output", cls.place], check=True)
        cls.server = cls.enterClassContext(Server(cls.place))
        cls.server.run(INSTALL)
        cls.server.add_hosts_programs()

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
        self.assertIn("127.0.0.1:7946", self.server.run("cat /run/omig/homed.log"))

    def test_3_a_users_homed_says_how_to_survive_the_logout(self) -> None:
        server = self.server
        server.run("""useradd -m ann
                      printf 'account required pam_permit.so\\nsession required pam_systemd.so\\n' >/etc/pam.d/test""")
        login = "systemd-run --quiet --wait --pipe --uid=ann -p PAMName=test "
        start = login + "homed --id 9 --listen 127.0.0.1:"
        self.assertIn("loginctl enable-linger", server.run(start + "7001"))
        # This is what a logout does where logind has KillUserProcesses=yes.
        server.run("loginctl kill-user ann")
        server.wait_until("! test -e /run/user/1000")
        server.run("rm -rf /home/ann/.local; loginctl enable-linger ann")
        self.assertNotIn("linger", server.run(start + "7002"))
        server.wait_until("[[ $(loginctl show-user --value -p State ann) != active ]]")
        self.assertIn("127.0.0.1:7002", server.run(login + "omctl nodes --json"))

    def test_4_the_apparmor_profile_attaches_to_the_installed_programs(self) -> None:
        # AppArmor 3, which Debian 12 has, knows neither of these two lines.
        older = "" if Path("/etc/apparmor.d/abi/4.0").exists() else "/^abi /d; /userns,/d"
        self.server.run(f"""sed '{older}' /usr/share/omig/apparmor/omig |
                              apparmor_parser --config-file=/dev/null --skip-cache -I /host/etc/apparmor.d --replace""")
        self.assertEqual(self.server.run("omctl run -- cat /proc/self/attr/current"), "omctl (unconfined)")

    def test_5_a_limited_guest_outlives_an_upgrade_and_a_crash_and_is_sent_home_at_removal(self) -> None:
        server, home = self.server, "OMIG_DIR=/run/home"
        # Home stands for another machine, so it runs a copy: the removal stops every homed of the package.
        server.run(f"""{CONFIGURE}; omctl set guest_mb 300
                       mkdir -p /opt/lib; cp -a /usr/lib/omig /opt/lib
                       {home} OMIG_SHARED_MACHINE=1 /opt/lib/omig/homed --id 2 --name home --speed 1 --no-balance \
                         --listen 127.0.0.2
                       {home} omctl join $(omctl cluster invite 2>/dev/null)""")
        pid = self.start_summing(home)
        server.wait_until(f"{home} omctl migrate {pid} server")
        label = server.run("cd /run/omig/hosts; cat /proc/$(ls | grep -om1 '^[0-9]*')/attr/current")
        self.assertEqual(label, "omig-host (unconfined)")
        limits = "grep -H . $(find /sys/fs/cgroup -path '*/omig-guests-*/guests/memory.high')"
        limited = server.run(limits)
        most_bytes = (2 * 300 + 64) << 20  # threats.md promises this bound.
        self.assertRegex(limited, rf"^/sys/fs/cgroup/system.slice/omig-guests.service/\S+:{most_bytes}$")
        for disturbance in INSTALL, "systemctl kill --kill-whom=main --signal=KILL omig":
            before = self.state("MainPID")
            server.run(disturbance)
            wait_long("a new homed", lambda: self.state("MainPID") != before and self.state("SubState") == "running")
            server.wait_until(f"omctl ps --json | grep '\"pid\":{pid},'")
            self.assertEqual((server.run(f"{home} omctl where {pid}"), server.run(limits)), ("server", limited))
        server.wait_until(f"[[ $({home} omctl run -n server -- sh -c 'omctl where $$') == server ]]")
        server.run("cp /usr/bin/omctl /run; dpkg --remove omig")
        self.assertEqual(self.state("ActiveState"), "inactive")
        self.assertEqual(server.run(f"{home} /run/omctl where {pid}"), "home")
        self.finish_summing(pid)


if __name__ == "__main__":
    support.main()
