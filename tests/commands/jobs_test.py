#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""`omctl jobs` and `omctl run --stats`. Accounts are compared with the programs' own CPU clocks, never with a time."""
import json
import os
import signal
import subprocess
import tempfile
import threading
import unittest
from pathlib import Path
from typing import Any

import support
from support import OMCTL, FakeHomed, Json, Lab, exchange, wait_for

BURN = "sub burn { my $end = (times)[0] + shift; while ((times)[0] < $end) { my $x; $x++ for 1..1e5 } } $| = 1;"
PIPES: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
# It names each signal that it takes, lowest first. Real-time signals queue, so a duplicate would show.
LISTENER = """
import os, signal
wanted = {signal.SIGRTMIN, signal.SIGRTMAX}
signal.pthread_sigmask(signal.SIG_BLOCK, wanted)
print(os.getpid(), flush=True)
while True:
    print(int(signal.sigwait(wanted)), flush=True)
"""


def by_node(job: Json) -> dict[str, int]:
    return {each["node"]: each["cpu_ms"] for each in job["nodes"]}


def listed_pids(node: support.Node) -> list[int]:
    return [each["pid"] for each in node.ask("ps")["processes"]]


def await_listing(node: support.Node, pid: int) -> None:
    wait_for(f"process {pid}", lambda: pid in listed_pids(node))


def next_number(process: subprocess.Popen[str]) -> int:
    assert process.stdout
    return int(process.stdout.readline())


class Accounts(unittest.TestCase):
    lab: Lab

    @classmethod
    def setUpClass(cls) -> None:
        cls.lab = cls.enterClassContext(Lab(3))

    def job(self, pid: int) -> Json:
        return self.lab[1].ask("jobs", pid=pid)["jobs"][0]

    def timed(self, script: str, *options: str) -> tuple[Json, int, str]:
        """Returns the job of a Perl script, the CPU time that it has seen of itself and its children, and stderr."""
        tell = "; my $sum; $sum += $_ for times; printf '%d %d', $$, 1000 * $sum"
        done = support.run(*self.lab.on(1, "omctl", "run", "--stats", *options, "perl", "-e", BURN + script + tell))
        self.assertEqual(done.returncode, 0, done)
        pid, cpu_ms = map(int, done.stdout.split())
        return self.job(pid), cpu_ms, done.stderr

    def make(self, targets: int) -> str:
        path = Path(self.enterContext(tempfile.TemporaryDirectory(dir=self.lab.dir))) / "Makefile"
        path.write_text(f"all: $(shell seq -f t%g {targets})\nt%:\n\t@perl -e '$$x++ for 1..1e5'; true\n")
        return f"system('make -j4 -f {path}') == 0 or die"

    @support.needs("make")
    def test_hundreds_of_short_children_at_home(self) -> None:
        job, cpu_ms, said = self.timed(self.make(150))
        self.assertAlmostEqual(job["cpu_ms"], cpu_ms, delta=60 + cpu_ms / 10)
        self.assertEqual((job["state"], job["moves"], list(by_node(job))), ("ended", 0, ["node1"]))
        self.assertIn("automatic moves were off", said)

    @support.needs("make")
    def test_short_children_away(self) -> None:
        job, cpu_ms, said = self.timed(self.make(10) + "; for (1..10) { fork or burn(0.05), exit; wait }",
                                       "--lock", "-n", "node2")
        # A program that is away does not see what its own deputy uses meanwhile.
        self.assertAlmostEqual(job["cpu_ms"], cpu_ms, delta=100 + cpu_ms / 4)
        self.assertGreaterEqual(by_node(job)["node2"], 450)
        self.assertGreaterEqual(job["moves"], 11)
        self.assertRegex(said, r"^omig: .* elapsed, .* CPUs, \d+ moves\nomig: CPU time by node: .*node2 ")

    def test_each_node_gets_its_part_while_the_job_runs_and_after_a_kill(self) -> None:
        script = BURN + "while (<STDIN>) { burn(0.3); mkdir '/' for 1..50; print }"
        program = self.lab.start(1, "omctl", "run", "perl", "-e", script, **PIPES)
        exchange(program)
        for node in "node2", "node3", "home", "node2":
            self.lab[1].omctl("migrate", program.pid, node)
            exchange(program)
        wait_for("the host's figures", lambda: by_node(self.job(program.pid))["node2"] > 500)
        support.end(program)
        job = self.job(program.pid)
        self.assertEqual((job["state"], job["moves"]), ("ended", 4))
        self.assertGreater(min(by_node(job)["node1"], by_node(job)["node2"], 2 * by_node(job)["node3"]), 500)
        self.assertTrue(job["waits"])

    def test_an_inner_job_does_not_count_for_the_outer_one(self) -> None:
        job, cpu_ms, _ = self.timed(f"system qw(env -u LD_PRELOAD omctl run --stats perl -e), '{BURN} burn(0.6)'")
        self.assertLess(job["cpu_ms"], cpu_ms - 400)

    def test_a_command_that_becomes_another_job_has_its_own_account(self) -> None:
        # The parent reaps its child and declares the inner job at once, so that homed takes no sample in between.
        script = BURN + """
            use IO::Socket::UNIX;
            fork or burn(0.5), print("$$\\n"), <STDIN>, exit;
            my $homed = IO::Socket::UNIX->new("$ENV{OMIG_DIR}/homed.sock") or die;
            wait; print $homed qq({"op": "begin_job"}\\n); <$homed>;
            my $sum; $sum += $_ for times; printf "%d %d", $$, 1000 * $sum"""
        program = self.lab.start(1, "omctl", "run", "--stats", "perl", "-e", script, **PIPES)
        child = next_number(program)
        await_listing(self.lab[1], child)
        self.lab[1].ask("jobs")
        printed, said = program.communicate("\n")
        pid, cpu_ms = map(int, printed.split())
        inner = self.job(pid)["id"]
        self.assertAlmostEqual(self.lab[1].ask("jobs", id=inner - 1)["jobs"][0]["cpu_ms"], cpu_ms, delta=200)
        self.assertGreaterEqual(float(said.split()[4]), 0.45, said)
        self.assertIn(f"it went on as job {inner},", said)

    def test_a_visit_stays_with_its_job_when_the_program_begins_another(self) -> None:
        script = BURN + 'print "$$\\n"; <STDIN>; burn(0.3); exec qw(omctl run true)'
        for _ in range(3):
            program = self.lab.start(1, "omctl", "run", "perl", "-e", script, **PIPES)
            pid = next_number(program)
            self.lab[1].omctl("migrate", pid, "node2")
            program.communicate("\n")
            inner = self.job(pid)
            outer = self.lab[1].ask("jobs", id=inner["id"] - 1)["jobs"][0]
            self.assertEqual((outer["moves"], inner["moves"]), (1, 0))

    def test_a_parent_that_executes_programs_meanwhile_gets_its_childs_time(self) -> None:
        again = """test -e "$1" || exec sh -c "$0" "$0" "$1"; exec perl -e 'wait; printf "%d", 1000 * (times)[2]'"""
        script = BURN + """
            fork or print("$$\\n"), <STDIN>, burn(0.2), open(DONE, '>', $ARGV[1]), exit;
            exec qw(sh -c), $ARGV[0], @ARGV"""
        for number in range(6):
            program = self.lab.start(1, "omctl", "run", "perl", "-e", script, again,
                                     Path(self.lab.dir) / f"done{number}", **PIPES)
            self.lab[1].omctl("migrate", next_number(program), "node2")
            self.assertGreater(int(program.communicate("\n")[0]), 100)

    def test_children_at_home_have_an_obstacle_while_their_parent_is_away(self) -> None:
        job, _, _ = self.timed("system qw(perl -e), '$x++ for 1..5e5' for 1..30", "-n", "node2")
        self.assertGreater(sum(each["cpu_ms"] for each in job["stayed"]), by_node(job)["node1"] / 2, job)

    def test_an_orphan_of_a_subreaper_counts_once(self) -> None:
        script = BURN + """
            syscall(157, 36, 1, 0, 0, 0) == 0 or die;  # This is PR_SET_CHILD_SUBREAPER.
            print "$$\\n";
            unless (fork) { fork and sleep; burn(0.5); print getppid(), "\\n"; <STDIN>; kill KILL => $$ }
            1 while wait > 0;
            my $sum; $sum += $_ for times; printf "%d", 1000 * $sum"""
        program = self.lab.start(1, "omctl", "run", "--stats", "perl", "-e", script, **PIPES)
        pid, parent = next_number(program), next_number(program)
        wait_for("all three", lambda: self.job(pid)["processes"] == 3)
        os.kill(parent, signal.SIGKILL)
        wait_for("the parent's end", lambda: self.job(pid)["processes"] == 2)
        cpu_ms = int(program.communicate("\n")[0])
        self.assertAlmostEqual(self.job(pid)["cpu_ms"], cpu_ms, delta=200)

    def test_a_preloaded_proxy_is_no_job(self) -> None:
        with Lab(1) as lab:
            program = lab.echo(1, job=("--stats",))
            await_listing(lab[1], program.pid)
            self.assertEqual(len(lab[1].ask("jobs")["jobs"]), 1)
            program.communicate()
            self.assertEqual(lab[1].ask("jobs")["users"][0]["jobs"], 1)

    def test_a_visited_node_that_does_not_answer_is_named(self) -> None:
        with Lab(2) as lab:
            lab[1].omctl("migrate", lab.echo(1).pid, "node2")
            wait_for("a list without a warning", lambda: not lab[1].omctl("jobs").stderr)
            homed = lab.status["nodes"][1]["homed_pid"]
            os.kill(homed, signal.SIGSTOP)
            try:
                wait_for("the warning", lambda: "time on node2 may be missing" in lab[1].omctl("jobs").stderr)
            finally:
                os.kill(homed, signal.SIGCONT)

    def test_ps_does_not_list_a_process_that_has_just_ended(self) -> None:
        script = "$| = 1; for (1..4) { my $pid = fork or sleep; print qq($pid\\n); <STDIN>; kill KILL => $pid;"
        program = self.lab.start(1, "perl", "-e", script + "wait; print qq(line\\n) }", **PIPES)
        for _ in range(4):
            child = next_number(program)
            await_listing(self.lab[1], child)
            exchange(program)
            self.assertNotIn(child, listed_pids(self.lab[1]))
        program.communicate()

    def test_why_says_that_the_first_calls_of_a_visit_are_not_counted(self) -> None:
        program = self.lab.echo(1)
        self.addCleanup(support.end, program)
        self.lab[1].omctl("migrate", program.pid, "node2")
        figures = wait_for("its figures", lambda: self.lab[1].ask("why", pid=program.pid).get("figures"))
        self.assertEqual(figures["calls_counted"], figures["age_ms"] >= 6000 or figures["calls_per_s"] > 0)

    def test_an_orphan_stays_in_its_job(self) -> None:
        script = "exec 3<&0; (read line; exec cat) <&3 &"
        shell = self.lab.start(1, "omctl", "run", "sh", "-c", script, **PIPES)
        shell.wait()
        print(file=shell.stdin)
        exchange(shell)
        wait_for("the orphan", lambda: self.job(shell.pid)["processes"] == 1)
        shell.communicate()
        wait_for("its end", lambda: self.job(shell.pid)["state"] == "ended")

    def test_a_preloaded_program_is_a_job_and_its_obstacle_is_named(self) -> None:
        lock_a_page = "syscall(149, my $page = 'x', 1) == 0 or die;"
        program = self.lab.start(1, "perl", "-e", BURN + lock_a_page + "while (<STDIN>) { burn(0.1); print }", **PIPES)
        exchange(program)
        self.assertIn("mlock", self.lab[1].omctl("migrate", program.pid, "node2", check=False).stderr)
        exchange(program, 3)
        self.assertRegex(self.lab[1].omctl("jobs", self.job(program.pid)["id"]).stdout,
                         r"perl -e (.*\n)+.*perl computed .* at home: .*locked memory")
        support.end(program)

    def test_equal_programs_have_one_obstacle(self) -> None:
        script = BURN + "fork; syscall(149, my $page = 'x', 1) == 0 or die; print qq($$\\n); <STDIN>; burn(0.2); wait"
        program = self.lab.start(1, "omctl", "run", "perl", "-e", script, **PIPES)
        for pid in [next_number(program) for _ in range(2)]:
            self.assertIn("mlock", self.lab[1].omctl("migrate", pid, "node2", check=False).stderr)
        program.communicate()
        self.assertEqual([each["reason"] for each in self.job(program.pid)["stayed"] if "mlock" in each["reason"]],
                         ["it has locked memory (mlock)"])

    def test_a_stop_is_no_obstacle(self) -> None:
        program = self.lab.start(1, "omctl", "run", "perl", "-e", BURN + "kill STOP, $$; burn(0.3)", **PIPES)
        pid = wait_for("a stopped program", lambda: next((each["pid"] for each in self.lab[1].ask("ps")["processes"]
                                                          if each["state"] == "T"), None))
        self.assertIn("stopped", self.lab[1].omctl("migrate", pid, "node2", check=False).stderr)
        os.kill(pid, signal.SIGCONT)
        program.communicate()
        self.assertNotIn("stopped", str(self.job(pid)["stayed"]))

    def test_the_statistics_of_a_preloaded_run_outlast_a_restart(self) -> None:
        script = BURN + "burn(0.5); print qq($$\n); <STDIN>"
        program = self.lab.start(2, "omctl", "run", "--stats", "perl", "-e", script, **PIPES)
        pid = next_number(program)
        self.lab.restart_homed_alone(2)
        await_listing(self.lab[2], pid)
        lines = program.communicate()[1]
        self.assertIn("CPU time by node", lines)
        self.assertNotRegex(lines, "no account|held back: programs computed")

    def test_a_lock_to_home_by_its_name_is_an_obstacle(self) -> None:
        self.assertIn("they were locked there", self.timed("burn(0.4)", "-n", "node1", "--lock")[2])

    def test_a_later_lock_outlasts_a_restart_for_those_who_had_it(self) -> None:
        script = "$| = 1; for (1, 2) { fork or do { print qq($$\\n); sleep }; <STDIN> } <STDIN>; kill TERM => 0"
        program = self.lab.start(3, "setsid", "omctl", "run", "perl", "-e", script, **PIPES)
        self.addCleanup(program.communicate)
        older = next_number(program)
        await_listing(self.lab[3], older)
        self.assertEqual(self.lab[3].ask("job", pid=program.pid, lock=True, node="none")["code"], "no node")
        self.assertTrue(self.lab[3].ask("job", pid=program.pid, lock=True, disclosure=1)["ok"])
        print(file=program.stdin, flush=True)
        younger = next_number(program)
        self.lab.restart_homed_alone(3)
        for pid, wanted in (program.pid, (True, 1)), (older, (False, 3)), (younger, (True, 1)):
            await_listing(self.lab[3], pid)
            job = self.lab[3].ask("job", pid=pid)
            self.assertEqual((job["locked"], job["disclosure"]), wanted)

    def test_a_program_that_overwrites_its_environment_keeps_its_home_and_lock(self) -> None:
        script = "$0 = 'x' x 100_000; $| = 1; print qq($$\\n); <STDIN>"
        program = self.lab.start(3, "env", "-u", "LD_PRELOAD", "omctl", "run", "--lock", "perl", "-e", script, **PIPES)
        self.addCleanup(program.communicate)
        pid = next_number(program)
        self.lab[3].omctl("migrate", pid, "node2")
        self.assertTrue(self.lab[3].ask("job", pid=pid, kind="cpu")["locked"])
        self.lab.restart_homed_alone(3)
        await_listing(self.lab[3], pid)
        self.assertTrue(self.lab[3].ask("job", pid=pid)["locked"])

    def test_a_lock_follows_a_move_on_both_nodes(self) -> None:
        program = self.lab.start(1, "omctl", "run", "--lock", "-n", "node2", "perl", "-e",
                                 "$| = 1; print qq($$\\n); <STDIN>", **PIPES)
        self.addCleanup(program.communicate)
        pid = next_number(program)
        self.lab[1].omctl("migrate", pid, "node3")
        wait_for("its lock", lambda: [guest["locked_to"] for guest in self.lab[3].ask("ps")["guests"]
                                      if guest["pid"] == pid] == ["node3"])

    def test_a_guests_node_hears_of_its_decay_and_counts_its_threads(self) -> None:
        program = self.lab.start(1, "omctl", "run", "perl", "-e", "$| = 1; print qq($$\\n); <STDIN>", **PIPES)
        self.addCleanup(program.communicate)
        pid = next_number(program)
        self.lab[1].omctl("migrate", pid, "node2")
        self.assertEqual(self.lab[1].ask("decay", pid=pid, kind="fast")["kind"], "fast")
        wait_for("its decay", lambda: [guest["decay"] for guest in self.lab[2].ask("ps")["guests"]
                                       if guest["pid"] == pid] == ["fast"])
        self.assertEqual([each["threads"] for each in self.lab[1].ask("ps")["processes"] if each["pid"] == pid], [1])
        self.assertEqual(self.lab[1].ask("decay", slow=-5)["code"], "invalid")

    def test_orphans_stay_together_when_homed_restarts(self) -> None:
        script = "exec 3<&0; for i in 1 2; do perl -e '$| = 1; print qq($$\\n); <STDIN>' <&3 & done"
        shell = self.lab.start(3, "omctl", "run", "sh", "-c", script, **PIPES)
        pids = [next_number(shell) for _ in range(2)]
        shell.wait()
        self.lab.restart_homed_alone(3)
        wait_for("one job of both", lambda: [(job["pid"] in pids, job["processes"])
                                             for job in self.lab[3].ask("jobs")["jobs"]] == [(True, 2)])
        shell.communicate()

    @support.needs("gcc")
    def test_a_static_first_process_is_found_again_when_homed_restarts(self) -> None:
        static = Path(self.enterContext(tempfile.TemporaryDirectory(dir=self.lab.dir))) / "static"
        subprocess.run(["gcc", "-static", "-xc", "-", "-o", static], check=True, text=True,
                       input='#include <stdio.h>\nint main(void) { puts("1"); fflush(0); getchar(); }')
        program = self.lab.start(2, "omctl", "run", static, **PIPES)
        next_number(program)
        self.lab.restart_homed_alone(2)
        wait_for("its job", lambda: program.pid in [job["pid"] for job in self.lab[2].ask("jobs")["jobs"]])
        program.communicate()

    def test_waits_for_shared_memory_are_counted(self) -> None:
        script = ("import mmap, os, tempfile; file = tempfile.NamedTemporaryFile(); file.truncate(4096)\n"
                  "memory = mmap.mmap(file.fileno(), 0); print(os.getpid(), flush=True); input()\n"
                  "for n in range(20): memory[n] = n")
        program = self.lab.start(1, "omctl", "run", "python3", "-c", script, **PIPES)
        pid = next_number(program)
        self.lab[1].omctl("migrate", pid, "node2")
        program.communicate("\n")
        self.assertIn("shared memory", [wait["call"] for wait in self.job(pid)["waits"]])

    def test_a_wait_for_the_other_end_of_a_fifo_is_not_the_links_fault(self) -> None:
        fifo = Path(self.enterContext(tempfile.TemporaryDirectory(dir=self.lab.dir))) / "fifo"
        os.mkfifo(fifo)
        script = ("import os, sys, time; print(os.getpid(), flush=True); input(); began = time.monotonic()\n"
                  "for _ in range(10): open(sys.argv[1]).read()\n"
                  "print(round(1000 * (time.monotonic() - began)))")
        program = self.lab.start(1, "omctl", "run", "python3", "-c", script, str(fifo), **PIPES)
        pid = next_number(program)
        self.lab[1].omctl("migrate", pid, "node2")
        slow_writer = 'while sleep 0.2; do : >"$0"; done'
        self.addCleanup(support.end, subprocess.Popen(["sh", "-c", slow_writer, fifo]))
        waited_ms = int(program.communicate("\n")[0])
        lost_ms = sum(wait["wait_ms"] for wait in self.job(pid)["waits"] if wait["call"] == "openat")
        self.assertLess(lost_ms, waited_ms / 2)

    def test_the_list_is_plain_text_and_sums_by_user(self) -> None:
        support.run(*self.lab.on(1, "omctl", "run", "true", "\x1b[2J"))
        self.assertRegex(self.lab[1].omctl("jobs").stdout, r"ended .* true \?\[2J\n(.*\n)*USER +JOBS")
        self.assertIn("\tended: true", self.lab[1].omctl("completion", "jobs").stdout)
        answer = json.loads(self.lab[1].omctl("jobs", "--json").stdout)
        self.assertEqual([user["uid"] for user in answer["users"]], [os.geteuid()])
        self.assertGreaterEqual(answer["users"][0]["cpu_ms"], sum(job["cpu_ms"] for job in answer["jobs"]))
        self.assertIn("no running or recent job 99999", self.lab[1].omctl("jobs", 99999, check=False).stderr)


class Stats(unittest.TestCase):
    """The process that `--stats` adds must not show. None of this needs a homed."""

    def start(self, *command: str, **options: Any) -> subprocess.Popen[str]:
        environment = {**os.environ, "OMIG_DIR": self.enterContext(tempfile.TemporaryDirectory())}
        process = subprocess.Popen([OMCTL, "run", "--stats", "--", *command], env=environment, text=True,
                                   process_group=0, **{**PIPES, **options})
        self.addCleanup(support.end, process)
        return process

    def listener(self, *prefix: str) -> tuple[subprocess.Popen[str], int]:
        process = self.start("env", "--default-signal", *prefix, "python3", "-c", LISTENER)
        return process, next_number(process)

    def test_it_ends_as_the_command_does(self) -> None:
        for command, status in (["sh", "-c", "exit 7"], 7), (["sh", "-c", "kill $$"], -15), (["/no/such"], 127):
            process = self.start(*command)
            self.assertRegex(process.communicate()[1], r"elapsed.*\n.*no homed is running")
            self.assertEqual(process.returncode, status)
        with open("/dev/full", "w") as full:
            self.assertEqual(self.start("true", stderr=full).wait(), 0)

    def test_a_signal_ends_the_wait_for_a_silent_homed(self) -> None:
        homed, released = self.enterContext(FakeHomed()), threading.Event()
        self.addCleanup(released.set)
        homed.answers["jobs"] = lambda _: [{"ok": not released.wait()}]
        for number in signal.SIGINT, signal.SIGTERM:
            homed.requests.clear()
            process = subprocess.Popen([OMCTL, "run", "--stats", "sh", "-c", "exit 7"], env=homed.env, text=True,
                                       **PIPES)
            self.addCleanup(support.end, process)
            wait_for("its question", lambda: homed.asked("jobs"))
            process.send_signal(number)
            self.assertRegex(process.communicate()[1], r"elapsed.*\n.*a signal ended the wait")
            self.assertEqual(process.returncode, 7)

    def test_each_signal_arrives_once(self) -> None:
        for prefix in (), ("perl", "-e", "setpgrp; exec @ARGV"):
            process, _ = self.listener(*prefix)
            for send in os.kill, os.killpg, os.kill:
                send(process.pid, signal.SIGRTMIN)
                os.kill(process.pid, signal.SIGRTMAX)
                self.assertEqual([next_number(process), next_number(process)], [signal.SIGRTMIN, signal.SIGRTMAX])

    def test_it_stops_and_continues_with_the_command(self) -> None:
        process, child = self.listener()
        own, group = process.pid, -process.pid
        for stop, stopped, continued in ((signal.SIGTSTP, group, group), (signal.SIGTSTP, own, own),
                                         (signal.SIGSTOP, child, child), (signal.SIGSTOP, group, own)):
            os.kill(stopped, stop)
            self.assertEqual(os.WSTOPSIG(os.waitpid(own, os.WUNTRACED)[1]), stop)
            os.kill(continued, signal.SIGCONT)
            os.kill(own, signal.SIGRTMAX)
            self.assertEqual(next_number(process), signal.SIGRTMAX)

    def test_a_kill_ends_the_command_too(self) -> None:
        process, _ = self.listener()
        process.kill()
        self.assertEqual(process.communicate(timeout=support.LIMIT_S), ("", ""))

    def test_the_command_inherits_signals_and_alone_holds_its_pipes(self) -> None:
        def prepare() -> None:
            signal.signal(signal.SIGCHLD, signal.SIG_IGN)
            signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})

        for command in ("grep", "^Sig[BI]", "/proc/self/status"), ("ls", "/proc/self/fd"):
            self.assertEqual(self.start(*command, preexec_fn=prepare).communicate()[0],
                             support.run(*command, preexec_fn=prepare).stdout)
        process = self.start("sh", "-c", "exec >&-; read line")
        assert process.stdout
        self.assertEqual((process.stdout.read(), process.poll()), ("", None))


if __name__ == "__main__":
    support.main()
