# SPDX-License-Identifier: Apache-2.0
"""Processes that borrow the pages of the memory that they share. These tests run on node 1 of a lab."""
import hashlib
import json
import os
import random
import select
import signal
import struct
import unittest
from pathlib import Path

from tests.system.ordinary.test_ordinary import OMCTL, PLAIN, run
from tests.system.shared.test_shared import OWNER_DIED, PRELUDE, SEED, SharedCase, listed, where

SIZE = 8 << 20
MIDDLE = SIZE // 2
# Each child executes the lines that its parent sends it, and answers with what they leave in `result`.
CHILDREN = f"""
import hashlib, random
address = ctypes.addressof(ctypes.c_char.from_buffer(memory))
at = lambda offset: ctypes.c_void_p(address + offset)
view = memoryview(memory)
digest = lambda: hashlib.sha256(view).hexdigest()
memory[:] = random.Random({SEED}).randbytes({SIZE})
def spawn():
    orders, answers = os.pipe(), os.pipe()
    pid = os.fork()
    if pid == 0:
        libc.prctl(1, signal.SIGKILL)
        for line in open(orders[0]):
            globals()["result"] = None
            exec(line, globals())
            os.write(answers[1], f"{{result}}\\n".encode())
    os.close(answers[1])
    return pid, open(orders[1], "w", 1), open(answers[0])
children = [spawn(), spawn()]
"""
# This stands for a gather, which not every processor has.
SCAN = 'void scan(char* at, char* end) { for (; at < end; at += 4095) asm("lodsb" : "+S"(at) : : "rax"); }'


def why(pid):
    return json.loads(run(OMCTL, "why", pid, "--json")[1])


def borrows(pid):
    return why(pid).get("borrows_memory", False)


class LendingCase(SharedCase):
    """A parent at home, its first child on node2 and its second on node3. `model` is what their memory holds."""

    def start_family(self, *lines):
        self.start_python()
        self.tell(PRELUDE)
        for line in lines or [f"memory = mmap.mmap(-1, {SIZE})"]:
            self.tell(line)
        self.tell(f"exec({CHILDREN!r})")
        self.model = bytearray(random.Random(SEED).randbytes(SIZE))
        self.pids = json.loads(self.value("[child[0] for child in children]"))
        for pid, node in zip(self.pids, ("node2", "node3")):
            self.assertEqual(run(OMCTL, "migrate", pid, node), (0, ""))

    def start_lending(self, *lines):
        self.start_family(*lines)
        self.lend()

    def lend(self):
        self.child(0, "digest()")
        self.until(lambda: all(borrows(pid) for pid in (self.process.pid, *self.pids)))
        self.assert_still_lent()

    def order(self, child, line):
        self.tell(f"print({line!r}, file=children[{child}][1])")

    def result(self, child):
        return self.value(f"children[{child}][2].readline().strip()")

    def child(self, child, line):
        self.order(child, line)
        return self.result(child)

    def fill(self, start, count, byte):
        self.model[start:start + count] = bytes([byte]) * count
        return f"memory[{start}:{start + count}] = bytes([{byte}]) * {count}"

    def build_scan(self):
        (self.directory / "scan.c").write_text(SCAN)
        self.assertEqual(run("gcc", "-shared", "scan.c", "-o", "scan.so", cwd=self.directory), (0, ""))

    def make_robust_mutex(self):
        self.tell("attributes = ctypes.create_string_buffer(8); libc.pthread_mutexattr_setpshared(attributes, 1); "
                  "libc.pthread_mutexattr_setrobust(attributes, 1); libc.pthread_mutex_init(at(0), attributes)")

    def assert_all_see_the_model(self, children=(0, 1)):
        seen = [self.child(child, "result = digest()") for child in children] + [self.value("digest()")]
        self.assertEqual(set(seen), {hashlib.sha256(self.model).hexdigest()}, f"seed {SEED}")

    def assert_still_lent(self, nodes=("node2", "node3")):
        self.assertEqual([(where(pid), borrows(pid)) for pid in self.pids], [(node, True) for node in nodes])

    def assert_lending_ends(self):
        self.until(lambda: listed(self.process.pid)["where"] == "home")


class Pages(LendingCase):
    def test_all_see_what_any_has_written(self):
        self.start_lending()
        choices = random.Random(SEED)
        for number in range(12):
            start = choices.randrange(SIZE)
            line = self.fill(start, min(choices.choice([1, 100, 5000, 3 << 20]), SIZE - start), number)
            writer = choices.choice([0, 1, None])
            self.tell(line) if writer is None else self.child(writer, line)
            self.assert_all_see_the_model()
        self.assert_still_lent()

    def test_a_writer_may_go_downwards(self):
        self.start_lending()
        for writer in (0, 1):
            self.fill(0, 3 << 20, writer + 1)
            self.child(writer, f"[libc.memset(at(page), {writer + 1}, 4096) for page in range(0, 3 << 20, 4096)[::-1]]")
            self.assert_all_see_the_model()
        self.assert_still_lent()

    def test_pages_travel_once_and_in_large_pieces(self):
        self.start_lending()
        before = listed(self.pids[1])["calls"]
        self.child(1, "[digest() for _ in range(20)]")
        self.assertLess(listed(self.pids[1])["calls"] - before, 40)
        self.assert_still_lent()

    def test_processes_that_make_no_call_pass_messages(self):
        self.start_lending()
        self.tell(self.fill(0, 8, 0))
        wait = "any(memory[{}] == {} for _ in iter(int, 1))".format
        self.order(0, f"{self.fill(MIDDLE, 1 << 20, 7)}; memory[0] = 1; {wait(1, 2)}; result = memory[{SIZE - 1}]")
        self.order(1, f"{wait(0, 1)}; result = memory[{MIDDLE + 99999}]; {self.fill(SIZE - 1, 1, 9)}; memory[1] = 2")
        self.assertEqual([self.result(0), self.result(1)], ["9", "7"])
        self.assert_still_lent()

    def test_calls_on_lent_pages(self):
        self.start_lending()
        self.child(0, f"{self.fill(MIDDLE, 9000, 1)}; libc.sem_init(at(0), 1, 0)")
        self.order(0, f"libc.sem_wait(at(0)); result = memory[{MIDDLE + 3}], memory[{SIZE - 1}]")
        self.child(1, f"file = open('data', 'r+b', 0); file.write(view[{MIDDLE}:{MIDDLE + 9000}])")
        self.assertEqual(self.data.read_bytes()[:9001], bytes([1]) * 9000 + b"\0")
        self.child(1, f"libc.read(file.fileno(), at({MIDDLE}), 5); {self.fill(SIZE - 1, 1, 4)}; libc.sem_post(at(0))")
        self.assertEqual(self.result(0), "(0, 4)")
        self.assert_still_lent()

    def test_threads_read_a_read_only_view_with_an_instruction_that_the_host_does_not_know(self):
        self.start_family()
        self.build_scan()
        self.child(1, f"libc.mprotect(at(0), {SIZE}, mmap.PROT_READ); scan = ctypes.CDLL('./scan.so').scan")
        self.lend()
        self.child(1, f"threads = [threading.Thread(target=scan, args=(at(0), at({SIZE}))) for _ in range(3)]; "
                      "[each.start() for each in threads]; [each.join() for each in threads]")
        self.assert_all_see_the_model()
        self.assert_still_lent()

    def test_such_an_instruction_begins_the_lending_the_second_time(self):
        self.start_family()
        self.build_scan()
        scan = "ctypes.CDLL('./scan.so').scan(at(0), at(1))"
        self.child(0, scan)
        self.assertEqual(where(self.pids[0]), "node1")
        self.assertEqual(run(OMCTL, "migrate", self.pids[0], "node2"), (0, ""))
        self.child(0, scan)
        self.until(lambda: all(borrows(pid) for pid in (self.process.pid, *self.pids)))
        self.child(0, scan)
        self.assert_still_lent()

    def test_one_that_waits_for_the_page_of_a_stopped_member_takes_signals(self):
        self.start_lending()
        woken = self.directory / "woken"
        self.child(1, "out, into = os.pipe(); signal.signal(signal.SIGALRM, lambda *_: None); "
                      "signal.set_wakeup_fd(os.open('woken', os.O_WRONLY | os.O_CREAT | os.O_NONBLOCK))")
        self.tell(self.fill(0, 1, 0))
        self.order(0, "any(memory.__setitem__(0, 7) for _ in iter(int, 1))")
        self.until(lambda: self.value("memory[0]") == "7")
        for use in ("memory[0]", "os.write(into, view[:1]) and os.read(out, 1)[0]"):
            self.assert_still_lent()  # The first child has its page again by then.
            os.kill(self.pids[0], signal.SIGSTOP)
            self.tell(f"os.waitpid({self.pids[0]}, os.WUNTRACED)")
            before = woken.stat().st_size
            self.order(1, f"signal.setitimer(signal.ITIMER_REAL, 0.1, 0.1); result = {use}")
            self.until(lambda: woken.stat().st_size > before + 1)
            os.kill(self.pids[0], signal.SIGCONT)
            self.assertEqual(self.result(1), "7")
            self.child(1, "signal.alarm(0)")

    def test_a_flag_announces_a_file_and_a_change_of_a_mapped_one(self):
        self.start_lending()
        self.tell(self.fill(0, 1, 0))
        self.child(0, "[(os.stat('data'), os.path.exists('new')) for _ in range(3)]; "
                      "copy = mmap.mmap(os.open('data', os.O_RDONLY), 4096, prot=mmap.PROT_READ); copy[0]")
        self.order(0, "any(memory[0] for _ in iter(int, 1)); result = copy[0], os.path.exists('new')")
        self.tell("os.write(os.open('data', os.O_WRONLY), b'1'); open('new', 'w').close(); memory[0] = 1")
        self.assertEqual(self.result(0), "(49, True)")

    def test_a_member_moves_on_with_what_it_has_written(self):
        self.start_lending()
        self.tell(self.fill(0, 1, 0))
        self.order(0, f"{self.fill(MIDDLE, 1 << 20, 3)}; memory[0] = 1; any(memory[0] == 2 for _ in iter(int, 1))")
        self.until(lambda: self.value("memory[0]") == "1")
        self.assertEqual(run(OMCTL, "migrate", self.pids[0], "node3"), (0, ""))
        self.tell(self.fill(0, 1, 2))
        self.result(0)
        self.assert_all_see_the_model()
        self.assert_still_lent(("node3", "node3"))


class Ends(LendingCase):
    def test_a_member_comes_home(self):
        self.start_lending()
        self.child(0, self.fill(100, 1 << 20, 1))
        self.assertEqual(run(OMCTL, "migrate", self.pids[1], "home"), (0, ""))
        self.assert_lending_ends()
        self.child(1, self.fill(200, 8, 2))
        self.assertEqual(self.child(0, "result = memory[199], memory[200]"), "(1, 2)")
        self.assert_all_see_the_model()

    def test_expelling_the_guests_of_home_spares_its_own_borrower(self):
        self.start_lending()
        self.addCleanup(run, OMCTL, "resume")
        run(OMCTL, "expel", "--kill-after", "0")
        self.assert_still_lent()

    def test_a_new_child_shares_it(self):
        self.start_lending()
        self.child(0, self.fill(100, 1 << 20, 1))
        self.tell("children.append(spawn())")
        self.child(2, self.fill(200, 8, 2))
        self.assert_all_see_the_model((0, 1, 2))

    def test_a_descriptor_agrees_with_the_mapping(self):
        self.start_lending("file = os.memfd_create('array')", f"os.ftruncate(file, {SIZE})",
                           f"memory = mmap.mmap(file, {SIZE})")
        self.child(0, self.fill(0, 8, 1))
        self.assertEqual(self.child(1, "result = os.pread(file, 2, 0); os.pwrite(file, b'\\2', 4)"), r"b'\x01\x01'")
        self.assertEqual(self.child(0, "result = memory[4]"), "2")

    def test_a_descriptor_agrees_after_its_mapping_has_gone(self):
        self.start_lending("file = os.memfd_create('array')", f"os.ftruncate(file, {SIZE})",
                           f"memory = mmap.mmap(file, {SIZE})")
        self.child(0, self.fill(0, 8, 1))
        self.child(1, f"libc.munmap(at(0), {SIZE})")
        self.assertEqual(run(OMCTL, "migrate", self.pids[1], "node2"), (0, ""))
        self.child(1, "os.pwrite(file, b'\\2', 4)")
        self.assertEqual(self.child(0, "result = memory[4]"), "2")

    def test_what_a_member_has_written_outlives_it(self):
        for last_words in ("libc._exit(0)", "ctypes.string_at(0)", "os.execv('/bin/true', ['true'])", "killed"):
            with self.subTest(last_words):
                self.start_lending()
                if last_words == "killed":  # It has told its parent by then.
                    self.child(0, self.fill(MIDDLE, 1 << 20, 5))
                    os.kill(self.pids[0], signal.SIGKILL)
                else:
                    self.order(0, f"{self.fill(MIDDLE, 1 << 20, 5)}; {last_words}")
                self.tell(f"os.waitpid({self.pids[0]}, 0)")
                self.assert_all_see_the_model([1])

    def test_others_learn_that_the_owner_of_a_robust_mutex_has_died(self):
        self.start_lending()
        self.make_robust_mutex()
        self.assertEqual(self.child(0, "result = libc.pthread_mutex_lock(at(0))"), "0")
        os.kill(self.pids[0], signal.SIGKILL)
        self.tell(f"os.waitpid({self.pids[0]}, 0)")
        self.assertEqual(self.child(1, "result = libc.pthread_mutex_trylock(at(0))"), str(OWNER_DIED))

    def test_they_learn_it_too_if_it_dies_just_after_they_have_seen_its_lock(self):
        self.start_lending()
        self.make_robust_mutex()
        self.tell("memory[100] = 0")
        self.order(0, "libc.pthread_mutex_lock(at(0)); memory[100] = 1; any(iter(int, 1))")
        # It waits for the flag. The pause only keeps it from fighting for the page, which would end the lending.
        self.tell("any(memory[100] for _ in iter(int, 1) if time.sleep(0.05) is None); "
                  f"libc.pthread_mutex_trylock(at(0)); os.kill({self.pids[0]}, 9); os.waitpid({self.pids[0]}, 0)")
        self.assertEqual(self.value("libc.pthread_mutex_trylock(at(0))"), str(OWNER_DIED))

    def test_mappings_are_changed(self):
        self.start_lending()
        self.child(0, f"{self.fill(0, 1 << 20, 1)}; libc.munmap(at(0), {SIZE})")
        self.assertEqual(where(self.pids[0]), "node2")
        self.child(1, f"{self.fill(MIDDLE, 10, 2)}; libc.mprotect(at({MIDDLE}), 4096, 1)")
        self.assert_all_see_the_model([1])

    def test_those_who_fight_for_a_page_stay_at_home(self):
        self.start_lending()
        self.tell(self.fill(0, 8, 0))
        for child in (0, 1):
            self.order(child, f"[memory.__setitem__({child}, 1) for _ in iter(lambda: memory[2], 1) if time.sleep(0)"
                              f" is None]")
        self.assert_lending_ends()
        self.until(lambda: all(listed(pid)["where"] == "home" for pid in self.pids))
        self.tell("memory[2] = 1")
        self.assertEqual([self.result(0), self.result(1), self.value("memory[:2].hex()")], ["None", "None", "0101"])

    def test_those_who_take_turns_on_neighbouring_pages_come_home(self):
        self.start_lending()
        self.tell(self.fill(4096, 2, 0))
        for child in (0, 1):
            self.order(child, f"[(memory.__setitem__(0, 1), memory.__setitem__(4096, {1 - child}))"
                              f" for _ in iter(lambda: memory[4097], 1) if memory[4096] == {child}]")
        self.assert_lending_ends()
        self.tell("memory[4097] = 1")
        self.assertEqual([self.result(0), self.result(1)], ["None", "None"])

    def test_one_that_alternates_between_stores_and_calls_comes_home(self):
        self.start_lending()
        self.order(0, f"null = open('/dev/null', 'rb', 0); [(memory.__setitem__({MIDDLE}, 1), null.read(1))"
                      " for _ in iter(lambda: memory[:4], b'stop')]")
        self.assert_lending_ends()
        self.tell("memory[:4] = b'stop'")
        self.assertEqual([self.result(0), self.value(f"memory[{MIDDLE}]")], ["None", "1"])


class Refusals(LendingCase):
    def assert_is_not_lent(self):
        # On a busy node the guest also waits for a CPU, and 16000 stores have been too few to send it home.
        self.child(0, "for i in range(500_000): memory[0] = 1")
        self.assertIn("used shared memory", why(self.pids[0])["came_home_for"])
        # A second family is gathered by a later scan than the first would have been.
        first = [self.process.pid, *self.pids]
        self.start_lending()
        self.assertEqual([listed(pid)["moves"] for pid in first], [0, 2, 1])

    def test_memory_that_has_a_name(self):
        self.start_family(f"file = open('data', 'r+b'); file.truncate({SIZE}); memory = mmap.mmap(file.fileno(), 0)")
        self.assert_is_not_lent()

    def test_memory_that_another_program_has_open(self):
        self.start_family("import subprocess; file = os.memfd_create('array')", f"os.ftruncate(file, {SIZE})",
                          f"memory = mmap.mmap(file, {SIZE})",
                          "other = subprocess.Popen('cat', stdin=subprocess.PIPE, pass_fds=[file])")
        self.assert_is_not_lent()

    def test_memory_of_a_process_whose_first_thread_has_ended(self):
        self.start_family()
        self.tell("children.append(spawn())")
        self.order(2, "import threading; threading.Thread(target=lambda: (libc.prctl(1, signal.SIGKILL), libc.pause()))"
                      ".start(); libc.syscall(60, 0)")
        stat = Path(f"/proc/{self.value('children[2][0]')}/stat")
        self.until(lambda: ") Z " in stat.read_text())
        self.assert_is_not_lent()


class Restart(LendingCase):
    def test_a_new_homed_takes_everything_back(self):
        self.start_lending()
        self.assert_all_see_the_model()
        self.tell(self.fill(0, 1, 0))
        self.order(0, f"{self.fill(MIDDLE, 4096, 6)}; any(memory[0] == 1 for _ in iter(int, 1))")
        homed = os.pidfd_open(int(Path(os.environ["OMIG_DIR"], "homed.pid").read_text().split()[0]))
        self.addCleanup(os.close, homed)
        signal.pidfd_send_signal(homed, signal.SIGKILL)
        select.select([homed], [], [])
        laboratory = dict(PLAIN, OMIG_DIR=os.path.dirname(os.environ["OMIG_DIR"]))
        self.assertEqual(run(OMCTL, "lab", "restart", 1, env=laboratory)[0], 0)
        self.child(1, self.fill(0, 1, 1))
        self.result(0)
        self.assert_all_see_the_model()


class LentStress(SharedCase):
    MOVES = int(os.environ.get("OMIG_STRESS_MOVES", "12"))
    WORKERS = 4

    def test_counters_and_messages_under_random_moves(self):
        self.start(self.compile("stress"), str(SEED), "lent")
        memory = self.map_here()
        self.addCleanup(memory.__setitem__, 0, 1)
        pids = struct.unpack_from(f"{self.WORKERS}q", memory, 8)
        hammers = 8 * (1 + 2 * self.WORKERS)
        for pid, node in zip(pids, ("node2", "node3", "node3")):
            self.assertEqual(run(OMCTL, "migrate", pid, node), (0, ""))
        memory[hammers] = 1
        self.until(lambda: "came_home_for" in why(pids[0]))
        memory[hammers] = 0
        self.until(lambda: all(borrows(pid) for pid in pids))
        choices = random.Random(SEED)
        rounds_lent = 0
        for _ in range(self.MOVES):
            worker = choices.randrange(self.WORKERS)
            run(OMCTL, "migrate", pids[worker], choices.choice(["node2", "node3"]))
            for number in choices.choice([[], [signal.SIGUSR1] * 3, [signal.SIGSTOP, signal.SIGCONT]]):
                os.kill(pids[worker], number)
            at = 8 * (1 + self.WORKERS + worker)
            before = struct.unpack_from("q", memory, at)[0]
            self.until(lambda: memory[0] or struct.unpack_from("q", memory, at)[0] > before + 10)
            rounds_lent += borrows(pids[worker])
        run(OMCTL, "migrate", pids[0], "home")
        memory[0] = 1
        self.assertEqual((self.process.communicate()[0], self.process.returncode), ("", 0), f"seed {SEED}")
        self.assertGreater(rounds_lent, self.MOVES // 3, f"seed {SEED}")


if __name__ == "__main__":
    unittest.main()
