// SPDX-License-Identifier: Apache-2.0
// A wait whose end is near when the program moves ends then, and not as much later as it has waited already. (The
// table's programs are moved as soon as they wait.)
#include <gtest/gtest.h>
#include <poll.h>

#include "tests/system/mover.h"
#include "tests/system/script.h"

namespace omig::test {
namespace {

struct Way {
  const char* name;
  const char* first;  // where it begins to wait is home; it goes there at once, if anywhere
  const char* late;   // and there after 1.2 s
};

class Waits : public testing::TestWithParam<Way> {};

// The program says how long its read of 2 s has taken, if that is 3 s or more.
TEST_P(Waits, OfATerminalEndInTime) {
  Lab& lab = shared_lab();
  const Command program{.words = {build_path("tests/programs/tty_blocked_timed_read")}};
  const std::string wrong = unlike_native(program, program, lab, [&](pid_t pid) -> std::string {
    const auto late = Clock::now() + milliseconds(1'200);
    std::string trouble;
    if (*GetParam().first != '\0') trouble = migrate(lab, pid, GetParam().first);
    if (!trouble.empty()) return trouble;
    while (Clock::now() < late) poll(nullptr, 0, 10);
    return migrate(lab, pid, GetParam().late);
  });
  EXPECT_EQ(wrong, "");
}

INSTANTIATE_TEST_SUITE_P(All, Waits,
                         testing::Values(Way{"away", "", "node2"}, Way{"home", "node2", "home"},
                                         Way{"on", "node2", "node3"}),
                         [](const auto& info) { return std::string(info.param.name); });

// The first wait comes home with its deadline and is ended by input. The second is due just after that deadline.
TEST(LaterWait, DoesNotEndAtTheDeadlineOfAnEarlierOne) {
  EXPECT_EQ(output_of(shared_lab(), R"py(
waiter = subprocess.Popen([sys.executable, "-uc", """
import ctypes, sys, time
poll = ctypes.CDLL(None).poll
print()
sys.stdin.readline()
print()
began = time.monotonic()
poll((ctypes.c_int * 2)(0, 1), 1, 3000)
print()
again = time.monotonic()
asked_ms = max(1, int((began + 3.017 - again) * 1000))
poll(None, 0, asked_ms)
print(max(0, int(asked_ms - (time.monotonic() - again) * 1000)), "ms early")
sys.stdin.read()
"""], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
# A slow machine may miss a poll, and then finds the program in its last read.
def move_in_next_call(to):
    waiter.stdout.readline()
    until(lambda: open(f"/proc/{waiter.pid}/syscall").read().startswith(("7 ", "0 0x0 ")), processes)
    until(lambda: homed({"op": "migrate", "pid": waiter.pid, "to": to})["ok"], processes)
move_in_next_call("node2")
waiter.stdin.write(b"\n")
move_in_next_call("home")
waiter.stdin.write(b"\n")
move_in_next_call("node2")
print(waiter.communicate()[0].decode(), end="")
)py"),
            "0 ms early\n");
}

}  // namespace
}  // namespace omig::test
