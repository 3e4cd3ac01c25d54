# SPDX-License-Identifier: Apache-2.0
"""A guest has several links, and must not notice that one of them is late while the others work."""
import errno
import os
import select
import signal
import subprocess
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from held_links import (FROM_HOME, TO_HOME, file_servers_link, first_threads_link, held, links_of,
                        skip_unless_links_can_be_held)
from workers import Case, Worker, forced_returns, until


def await_idle(worker: Worker) -> None:
    """Waits until the read of the next step has reached home, so that no hold can catch it."""
    until(lambda: Path(f"/proc/{worker.pid}/syscall").read_text().startswith("0 0x0 "))


def has_ended(pid: str) -> bool:
    try:
        return "State:\tZ" in Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return True


class LateCase(Case):
    @classmethod
    def setUpClass(cls) -> None:
        skip_unless_links_can_be_held()

    def assert_both_give(self, expected: object, scenario: Callable[[Worker], object]) -> None:
        self.assertEqual(scenario(self.native), expected, "at home")
        self.assertEqual(scenario(self.away), expected, "away")


class LateLinks(LateCase):
    def end_child_after(self, worker: Worker, new_action: str, *last_steps: str) -> list[str]:
        """SIGCHLD is ignored until just before a close ends the child. That close travels on the signal link."""
        child = worker.run("stat('d/f')", "signal.signal(signal.SIGCHLD, signal.SIG_IGN)", "ends = os.pipe()",
                           "child = os.fork()",
                           "if not child: os.close(ends[1]); os.read(ends[0], 1); os._exit(7)", "child")[-1]
        link = first_threads_link(worker)
        await_idle(worker)
        with held(worker, link, TO_HOME):
            worker.send(f"signal.signal(signal.SIGCHLD, {new_action})", "os.close(ends[1])",
                        "os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])", *last_steps)
            until(lambda: has_ended(child))
        self.assertEqual(forced_returns(child), [])
        return worker.receive()[2:]

    def test_a_child_that_ends_after_sigchld_is_no_longer_ignored_can_be_waited_for(self) -> None:
        self.assert_both_give(["7"], lambda worker: self.end_child_after(worker, "signal.SIG_DFL"))

    def test_a_new_handler_gets_sigchld(self) -> None:
        self.once("seen = []")
        handler = "lambda number, _: seen.append(number)"
        self.assert_both_give(["[17]"], lambda worker: self.end_child_after(worker, handler, "seen")[1:])

    def test_a_signalfd_gets_sigchld(self) -> None:
        self.once("_ = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGCHLD})",
                  "mask = (1 << signal.SIGCHLD - 1).to_bytes(128, 'little')",
                  "signals = ctypes.CDLL(None).signalfd(-1, mask, os.O_NONBLOCK)")
        take = "os.read(signals, 128)[0]"
        self.assert_both_give(["17"], lambda worker: self.end_child_after(worker, "signal.SIG_DFL", take)[1:])

    def test_a_thread_finds_its_new_file_while_the_reply_to_a_chdir_is_late(self) -> None:
        def create_and_find(worker: Worker) -> list[str]:
            target, before = self.root / str(worker.pid), links_of(worker)
            target.mkdir()
            worker.run("import threading; go = threading.Event()",
                       f"other = threading.Thread(target=lambda: go.wait() and os.chdir('{target}')); other.start()",
                       "stat('new')")
            with held(worker, links_of(worker).keys() - before.keys(), FROM_HOME) as reply:
                worker.run("go.set()")
                until(lambda: os.path.samefile(f"/proc/{worker.pid}/cwd", target))
                reply.await_data()
                found = worker.run("os.close(os.open('new', os.O_CREAT))", "os.stat('new').st_size")
            worker.run("other.join()")
            return [*found, *os.listdir(target)]

        self.assert_both_give(["None", "0", "new"], create_and_find)

    def test_parent_and_child_read_no_record_twice_after_a_late_join(self) -> None:
        """The file server finds no other user of the file just before the fork, and the host hears so after it."""
        records = 1000
        Path("records").write_bytes(bytes(4 * records))
        source = Path(__file__).resolve().with_name("late_join.c")
        subprocess.run(["gcc", "-shared", "-fPIC", "-pthread", source, "-o", "late_join.so"], check=True)

        def count_records(worker: Worker) -> str:
            worker.run("other = ctypes.CDLL('./late_join.so'); other.look_up_at_sigusr1()",
                       "def count(): return len(list(iter(lambda: os.read(fd, 4), b'')))",
                       "def serve():\n os.read(orders[0], 1); first = os.read(fd, 4); os.write(results[1], b'.')\n"
                       " os.write(results[1], b'%d' % (bool(first) + count())); os._exit(0)",
                       "orders, results = os.pipe(), os.pipe(); fd = os.open('records', os.O_RDONLY); os.fsync(fd)")
            link = first_threads_link(worker)
            worker.run("os.chdir('/proc/self/cwd')")  # The next lookup has to join, to learn where that is.
            await_idle(worker)
            with held(worker, file_servers_link(), FROM_HOME) as answer:
                with held(worker, link, TO_HOME) as request:
                    worker.send("os.fork() or serve()")
                    request.await_data()
                    os.kill(worker.pid, signal.SIGUSR1)
                    answer.await_data()
                [child] = worker.receive()
            self.assertEqual(worker.run("other.await_lookup()"), [str(errno.ENOENT)])
            # The parent begins once the child is reading.
            total = worker.run("os.write(orders[1], b'.'), os.read(results[0], 1)",
                               "count() + int(os.read(results[0], 10))", "os.wait()")[1]
            self.assertEqual(forced_returns(child), [])
            return total

        self.assert_both_give(str(records), count_records)

    def test_a_return_keeps_the_order_of_a_stop_signal_and_sigcont(self) -> None:
        """Each discards the other, so a child would stay stopped after Ctrl-Z and `fg`."""
        for older, newer in (signal.SIGTSTP, signal.SIGCONT), (signal.SIGCONT, signal.SIGTSTP):
            worker = self.worker()
            worker.run("signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTSTP, signal.SIGCONT})")
            worker.move("node2")
            os.kill(worker.pid, older)
            self.assertEqual(worker.run("list(map(int, signal.sigpending()))"), [f"[{older}]"])
            link = first_threads_link(worker)
            await_idle(worker)
            with ThreadPoolExecutor() as pool:
                with held(worker, link, TO_HOME) as memory:
                    move = pool.submit(worker.move, "node1")
                    memory.await_data()
                    os.kill(worker.pid, newer)
                move.result()
            self.assertEqual(worker.run("list(map(int, signal.sigpending()))"), [f"[{newer}]"])


class LongOutage(LateCase):
    def test_no_reply_overtakes_sigterm(self) -> None:
        outage_s = 6  # A host waits only 5 s for a signal unless it allows for an outage of the link.

        def outlives_sigterm(worker: Worker) -> tuple[int, bool]:
            signal_link = links_of(worker).keys() - first_threads_link(worker)
            await_idle(worker)
            worker.check_place()
            with held(worker, signal_link, FROM_HOME) as sigterm:
                worker.process.terminate()
                sigterm.await_data()
                with suppress(BrokenPipeError):
                    os.write(worker.process.stdin.fileno(), b'["os.mkdir(\'alive\')"]\n')
                select.select([worker.process.stdout], [], [], outage_s)
            return worker.process.wait(30), os.path.exists("alive")

        self.assert_both_give((-signal.SIGTERM, False), outlives_sigterm)


if __name__ == "__main__":
    unittest.main()
