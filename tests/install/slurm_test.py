#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""omctl slurm, in a Slurm cluster of three hosts that the test starts."""
import os
import shlex
import subprocess
import unittest

import support
from hosts import SUMMING, Hosts, needs_root
from support import wait_for

CONFIG = """
ClusterName=test
SlurmctldHost=node1({controller})
SlurmUser=root
AuthInfo=socket={dir}/munge.socket
StateSaveLocation={dir}/state
SlurmdSpoolDir={dir}/spool-%n
SlurmctldPidFile={dir}/slurmctld.pid
SlurmdPidFile={dir}/slurmd-%n.pid
SlurmctldLogFile={dir}/slurmctld.log
SlurmdLogFile={dir}/slurmd-%n.log
TaskProlog={dir}/prolog
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
LaunchParameters=use_interactive_step
InteractiveStepOptions="--interactive --preserve-env /bin/sh"
MailProg=/bin/true
MessageTimeout=60
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SlurmdParameters=config_overrides
PartitionName=all Nodes=ALL Default=YES
"""

# It takes a program to each node that is named, and prints what it has seen.
TOUR = f"""
omctl nodes --json | grep -o '"state":"up"' | wc -l
mkfifo in out
omctl run --lock -- perl -e {shlex.quote(SUMMING)} <in >out &
exec 3>in 4<out
rm in out
read -r pid <&4
for node; do omctl migrate $pid $node >/dev/null && omctl where $pid && echo 21 >&3; done
exec 3>&-
cat <&4
"""


@needs_root
@support.needs("srun", "/usr/sbin/slurmctld", "/usr/sbin/slurmd", "/usr/sbin/munged")
class Slurm(unittest.TestCase):
    hosts: Hosts

    @classmethod
    def setUpClass(cls) -> None:
        hosts = cls.hosts = cls.enterClassContext(Hosts(3))
        place = hosts.shared
        (place / "slurm.conf").write_text(CONFIG.format(dir=place, controller=hosts.ip(1)) + "".join(
            f"NodeName=node{number} NodeAddr={hosts.ip(number)} CPUs=2\n" for number in hosts.tmp))
        (place / "prolog").write_text(f"#!/bin/sh\necho export TMPDIR={place}/tmp${{SLURMD_NODENAME#node}}\n")
        (place / "prolog").chmod(0o755)
        (place / "munge.key").touch(0o600)
        (place / "munge.key").write_bytes(os.urandom(128))
        (place / "tour").write_text(TOUR)
        files = {"socket": "socket", "key-file": "key", "pid-file": "pid", "seed-file": "seed"}
        daemons = [(1, "munged", "-F", *(f"--{option}={place}/munge.{end}" for option, end in files.items())),
                   (1, "slurmctld", "-D"), *((number, "slurmd", "-D") for number in hosts.tmp)]
        for number, *command in daemons:
            hosts.spawn(hosts.as_root(number, "env", f"SLURM_CONF={place}/slurm.conf", *command),
                        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            wait_for("munged", (place / "munge.socket").exists)
        cls.wait_until_idle()

    @classmethod
    def slurm(cls, line: str, status: int | None = 0) -> subprocess.CompletedProcess[str]:
        return cls.hosts.shell(f"env SLURM_CONF={cls.hosts.shared}/slurm.conf {line}", status)

    @classmethod
    def wait_until_idle(cls) -> None:
        wait_for("idle nodes", lambda: cls.slurm("sinfo -h -o '%D %t'", None).stdout == "3 idle\n")

    def tearDown(self) -> None:
        self.wait_until_idle()
        self.assertEqual(self.hosts.leftovers(), [])

    def test_the_command_runs_once_and_reaches_every_node(self) -> None:
        done = self.slurm("srun -N 3 omctl slurm -- sh ../tour node2 node3")
        self.assertEqual((done.stdout.split(), done.stderr), (["3", "node2", "node3", "42"], ""))

    def test_several_tasks_on_a_node_make_one_node(self) -> None:
        done = self.slurm("srun -w node2,node3 -n 4 omctl slurm -- sh ../tour node3")
        self.assertEqual(done.stdout.split(), ["2", "node3", "21"])

    def test_a_batch_script_needs_no_srun(self) -> None:
        self.slurm("sbatch --wait -N 3 -c 2 -o batch.out --wrap 'omctl slurm -- sh ../tour node3 node2'")
        self.assertEqual((self.hosts.home / "batch.out").read_text().split(), ["3", "node3", "node2", "42"])

    def test_the_shell_of_salloc_reaches_every_node(self) -> None:
        typed = "printenv SLURM_STEP_NUM_NODES; omctl slurm -- sh ../tour node3 node2"
        done = self.slurm(f"sh -c 'echo \"{typed}\" | salloc -N 3'")
        self.assertEqual(done.stdout.split(), ["1", "3", "node3", "node2", "42"])

    def test_a_node_that_cannot_host_names_the_sysctl(self) -> None:
        # The limit is set in a user namespace of the worker's own, so this machine's stays as it is.
        folder = self.hosts.users_directory("limited")
        (folder / "srun").write_text("""#!/bin/bash
            exec /usr/bin/srun "${@:1:$#-3}" unshare --map-root-user sh -c '
              echo 0 >/proc/sys/user/max_net_namespaces && exec unshare --map-user=1 --map-group=1 "$@"' sh "${@: -3}"
            """)
        (folder / "srun").chmod(0o755)
        done = self.slurm(f"srun -N 2 sh -c 'PATH={folder}:$PATH omctl slurm -- echo started'", 125)
        self.assertEqual(done.stdout, "")
        self.assertRegex(done.stderr, "node2: network namespace is missing .* sysctl user.max_net_namespaces=")

    def test_input_and_status_are_the_commands(self) -> None:
        done = self.slurm("sh -c 'echo exit 7 | srun -N 2 omctl slurm -- sh'", None)
        self.assertEqual(done.returncode, 7, done)
        self.slurm("srun -N 1 omctl slurm -- /nonexistent", 127)

    def test_a_signal_to_omctl_alone_reaches_the_command(self) -> None:
        self.slurm("srun -N 2 omctl slurm -- sh -c 'kill $PPID; exec sleep 600'", 143)

    def test_the_command_does_not_start_without_its_cluster(self) -> None:
        done = self.slurm("srun -N 2 omctl slurm --listen 127.0.0.1 -- echo started", 125)
        self.assertEqual(done.stdout, "")
        self.assertIn("node2: 127.0.0.1:", done.stderr)

    def test_two_jobs_share_nodes_and_a_cancelled_one_leaves_nothing(self) -> None:
        hosts = self.hosts
        job = hosts.spawn(hosts.as_user(1, "env", f"SLURM_CONF={hosts.shared}/slurm.conf", "srun", "-N", "3", "omctl",
                                        "slurm", "--", "sh", "-c", "echo $SLURM_JOB_ID; exec sleep 600"),
                          stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert job.stdout
        number = int(job.stdout.readline())
        self.assertEqual(self.slurm("srun -N 3 omctl slurm -- sh ../tour node2").stdout.split(), ["3", "node2", "21"])
        self.assertNotEqual(hosts.leftovers(), [])
        self.slurm(f"scancel {number}")
        self.assertNotEqual(job.wait(support.LIMIT_S), 0)


if __name__ == "__main__":
    support.main()
