#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""omctl cluster up and down, by an ordinary user against that user's own sshd on each host."""
import json
import os
import re
import select
import shlex
import shutil
import signal
import subprocess
import unittest
from pathlib import Path

import support
from hosts import SUMMING, Hosts, needs_root
from support import OMCTL, Json, run, wait_for


@needs_root
@support.needs("ssh", "/usr/sbin/sshd")
class ClusterUp(unittest.TestCase):
    """Host 2 has omig. Host 3 has none, and its libfmt is unusable. Host 4 has no sshd."""

    hosts: Hosts

    @classmethod
    def setUpClass(cls) -> None:
        hosts = cls.hosts = cls.enterClassContext(Hosts(4))
        hosts.shell("ssh-keygen -q -t ed25519 -N '' -f key")
        key = hosts.home / "key"
        (hosts.home / "known").write_text("* " + Path(f"{key}.pub").read_text())
        (hosts.home / "ssh_config").write_text(
            "".join(f"Host pc{number}\nHostName {hosts.ip(number)}\n" for number in (2, 3, 4))
            + "Host desk\nPort 22\n"
            + f"Host *\nPort 2222\nIdentityFile {key}\nUserKnownHostsFile {hosts.home}/known\n")
        libfmt = re.search(r"libfmt\S* => (\S+)", run("ldd", OMCTL).stdout)
        assert libfmt
        cls.start_sshd(2, f"{Path(hosts.omctl).parent}:/usr/bin:/bin", ":")
        cls.start_sshd(3, "/usr/bin:/bin", f"mount --bind /dev/null {os.path.realpath(libfmt[1])}")

    @classmethod
    def start_sshd(cls, number: int, path: str, setup: str) -> None:
        hosts = cls.hosts
        config = hosts.shared / f"sshd{number}"
        config.write_text(f"ListenAddress {hosts.ip(number)}:2222\nHostKey {hosts.home}/key\nPidFile none\n"
                          f"AuthorizedKeysFile {hosts.home}/key.pub\nStrictModes no\n"
                          f"SetEnv PATH={path} TMPDIR={hosts.tmp[number]}\n")
        hosts.spawn(hosts.as_user(number, "/usr/sbin/sshd", "-D", "-f", config, setup=setup))
        wait_for("sshd", lambda: hosts.shell(f"ssh -F ssh_config pc{number} true", None).returncode == 0)

    def tearDown(self) -> None:
        self.hosts.shell("omctl cluster down")
        self.assertEqual(self.hosts.leftovers(), [])

    def up(self, words: str, status: int = 0) -> Json:
        return json.loads(self.hosts.shell(f"omctl cluster up --json --ssh 'ssh -F ssh_config' {words}", status).stdout)

    def members(self) -> list[str]:
        nodes = json.loads(self.hosts.shell("omctl nodes --json").stdout)["nodes"]
        return sorted(node["name"] for node in nodes if node["state"] == "up" and not node["self"])

    def test_a_program_visits_the_new_nodes_and_is_home_after_down(self) -> None:
        hosts = self.hosts
        nodes = self.up("pc2 ann@pc3")["nodes"]
        self.assertEqual(sorted((node["name"], node["copied"], node["address"].split(":")[0]) for node in nodes),
                         [("pc2", False, hosts.ip(2)), ("pc3", True, hosts.ip(3))])
        self.assertEqual(self.members(), ["pc2", "pc3"])
        program = hosts.spawn(hosts.as_user(1, "omctl", "run", "--lock", "--", "perl", "-e", SUMMING),
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert program.stdin and program.stdout
        pid = int(program.stdout.readline())
        for node in "pc2", "pc3":
            hosts.shell(f"omctl migrate {pid} {node}")
            self.assertEqual(hosts.shell(f"omctl where {pid}").stdout.strip(), node)
            print(20, file=program.stdin, flush=True)
        self.assertEqual(hosts.shell("omctl cluster down").stdout, "ann@pc3: is down\npc2: is down\n")
        self.assertEqual(hosts.leftovers(), [])
        self.assertEqual((program.communicate("2\n")[0], program.returncode), ("42\n", 0))

    def test_nodes_come_and_go_one_by_one(self) -> None:
        first = self.up("pc2")["nodes"]
        self.assertIn(first[0], self.up("pc2 pc3 pc3")["nodes"])
        self.hosts.shell("omctl cluster down pc2")
        self.assertEqual(self.members(), ["pc3"])
        self.up("pc2")
        self.assertEqual(self.members(), ["pc2", "pc3"])
        self.assertIn("has started no node on pc4", self.hosts.shell("omctl cluster down pc4", 1).stderr)

    def test_a_machine_gets_one_node_under_any_names(self) -> None:
        hosts = self.hosts
        (hosts.shared / "hosts").write_text("127.0.0.1 localhost\n127.0.1.1 desk\n")
        names = f"desk,ann@pc2,{hosts.ip(2)},pc[2-3]"
        done = run(*hosts.as_user(1, "omctl", "cluster", "up", "--json", "--ssh", "ssh -F ssh_config", names,
                                  setup=f"mount --bind {hosts.shared}/hosts /etc/hosts"))
        self.assertEqual(done.returncode, 0, done)
        nodes = {node["host"]: node for node in json.loads(done.stdout)["nodes"]}
        self.assertEqual({host: node["id"] for host, node in nodes.items()},
                         {"desk": 1, "ann@pc2": 2, hosts.ip(2): 2, "pc2": 2, "pc3": 3})
        self.assertEqual(nodes["desk"]["address"].split(":")[0], hosts.ip(1))
        self.assertEqual(self.members(), ["pc2", "pc3"])
        self.assertEqual(hosts.shell("omctl set --all guests 7").stdout.count("guests is now 7"), 3)
        self.assertEqual(hosts.shell("omctl cluster down bob@PC3").stdout, "pc3: is down\n")
        hosts.shell("omctl cluster down desk pc2")
        self.assertEqual(hosts.leftovers(), [])

    def test_homed_does_not_take_its_own_name_for_loopback(self) -> None:
        hosts = self.hosts
        (hosts.shared / "hosts").write_text("127.0.1.1 desk\n")
        run(*hosts.as_user(1, Path(hosts.omctl).parent / "../sbin/homed", "--id", 1, "--speed", 1, "--listen",
                           "desk:7001", setup=f"mount --bind {hosts.shared}/hosts /etc/hosts"), check=True)
        token = hosts.shell("omctl cluster invite").stdout
        hosts.shell("omctl stop")
        self.assertIn(f"omig-{hosts.ip(1)}:7001-", token)

    def test_a_host_that_fails_does_not_stop_the_others(self) -> None:
        answer = self.up("pc4 pc2", 1)
        self.assertEqual([each["host"] for each in answer["failed"]], ["pc4"])
        self.assertIn("Connection refused", answer["failed"][0]["reason"])
        self.assertEqual(self.members(), ["pc2"])

    def test_nothing_stays_if_no_host_comes_up(self) -> None:
        self.assertIn("No such file", self.up("--dir /nonexistent pc2", 1)["failed"][0]["reason"])
        self.assertIn("cannot be reached", self.up("--listen 127.0.0.1 --port 0 pc3", 1)["failed"][0]["reason"])
        self.assertEqual(self.hosts.leftovers(), [])

    def test_a_directory_name_stays_text(self) -> None:
        place = self.hosts.users_directory("it's $(touch x)")
        self.assertEqual(Path(self.up(f'--dir "{place}" pc2')["nodes"][0]["dir"]).parent, place)
        self.hosts.shell("omctl cluster down")
        self.assertEqual((list(place.iterdir()), (self.hosts.home / "x").exists()), ([], False))

    def test_a_login_may_print_last_words(self) -> None:
        ssh = """sh -c 'ssh -F ssh_config "$@" && echo Goodbye' ssh"""
        self.hosts.shell(f"omctl cluster up --ssh {shlex.quote(ssh)} --dir '~' pc2 pc3")
        self.assertEqual(self.members(), ["pc2", "pc3"])
        self.assertEqual(len(list(self.hosts.home.glob("omig-node-*"))), 2)
        self.hosts.shell("env -C / omctl cluster down")

    def kill_homed(self, pid: int) -> None:
        process = os.pidfd_open(pid)
        self.addCleanup(os.close, process)
        signal.pidfd_send_signal(process, signal.SIGKILL)
        select.select([process], [], [])

    def test_a_host_comes_back_after_a_reboot(self) -> None:
        for keeps_directory in True, False:
            directory = next(node["dir"] for node in self.up("pc2 pc3")["nodes"] if node["host"] == "pc2")
            pid = support.Node(directory).ask("ping")["pid"]
            if not keeps_directory:
                os.rename(directory, directory + "-gone")  # Otherwise homed may write to it during its removal.
                shutil.rmtree(directory + "-gone")
                self.assertIn(f"kill {pid} there", self.hosts.shell("omctl cluster down pc2", 1).stderr)
            self.kill_homed(pid)
            self.hosts.shell("omctl cluster down pc2")
            self.up("--port 0 pc2")
            nodes = json.loads(self.hosts.shell("omctl nodes --json").stdout)["nodes"]
            self.assertEqual([node["state"] for node in nodes if node["name"] == "pc2"], ["up"])

    def test_a_node_whose_answer_is_lost_ends_itself(self) -> None:
        self.up("pc3")
        token = json.loads(self.hosts.shell("omctl cluster invite --json").stdout)["token"]
        order = {"id": 9, "name": "pc2", "port": 0, "token": token}
        directory = self.hosts.users_directory("omig-node-lost")
        start = f"echo '{json.dumps(order)}' | OMIG_DIR={directory} omctl cluster --agent-1 start >/dev/full"
        self.assertIn("connection was lost", run(*self.hosts.as_user(2, "sh", "-c", start)).stderr)
        self.assertEqual(self.members(), ["pc3"])
        shutil.rmtree(directory)

    def test_force_needs_no_running_homed(self) -> None:
        hosts = self.hosts
        directory = self.up("pc2")["nodes"][0]["dir"]
        hosts.shell("omctl stop")
        self.assertIn("is up already", hosts.shell("omctl cluster up --ssh 'ssh -F ssh_config' pc2").stdout)
        hosts.shell("omctl stop")
        shutil.move(hosts.home / "known", hosts.home / "unknown")
        self.addCleanup(shutil.move, hosts.home / "unknown", hosts.home / "known")
        self.assertIn("is revoked", hosts.shell("omctl cluster down --force").stdout)
        run(*hosts.as_user(2, "env", f"OMIG_DIR={directory}", "omctl", "cluster", "--agent-1", "stop"), check=True)

    def test_a_node_that_cannot_be_stopped_is_revoked_only_by_force(self) -> None:
        hosts = self.hosts
        directory = self.up("pc2")["nodes"][0]["dir"]
        shutil.move(hosts.home / "known", hosts.home / "unknown")
        try:
            self.assertIn("--force", hosts.shell("omctl cluster down", 1).stderr)
            self.assertEqual(self.members(), ["pc2"])
            self.assertIn("is revoked", hosts.shell("omctl cluster down --force").stdout)
        finally:
            shutil.move(hosts.home / "unknown", hosts.home / "known")
        (revoked,) = hosts.home.glob(".local/state/omig/*/revoked.json")
        self.assertIn(support.Node(directory).ask("cluster")["identity"], revoked.read_text())
        run(*hosts.as_user(2, "env", f"OMIG_DIR={directory}", "omctl", "cluster", "--agent-1", "stop"), check=True)


if __name__ == "__main__":
    support.main()
