// SPDX-License-Identifier: Apache-2.0
// The life of `omig-host mover`, which carries out all departures of one user. Its rights are tested in users_test.cpp.
#include <gtest/gtest.h>

#include <csignal>

#include "tests/system/membership.h"
#include "tests/system/mover.h"

namespace omig::test {
namespace {

class MoverProcess : public testing::Test {
 protected:
  bool mover_ends(milliseconds limit = milliseconds(20'000)) {
    return wait_until([&] { return movers(lab_, 1).empty(); }, limit);
  }

  Lab lab_{3};
};

TEST_F(MoverProcess, ServesManyMovesAndEndsWithHomed) {
  EXPECT_TRUE(movers(lab_, 1).empty()) << "it is started on demand";
  Away first(lab_, 1, 2);
  const std::vector<pid_t> mover = movers(lab_, 1);
  ASSERT_EQ(mover.size(), 1u);
  Away second(lab_, 1, 3);
  first.goes_to("home");
  first.goes_to("3");
  EXPECT_EQ(movers(lab_, 1), mover);
  lab_.kill_homed(1);
  EXPECT_TRUE(mover_ends());
  first.ends_well();
  second.ends_well();
}

TEST_F(MoverProcess, EndsWhenItHasBeenIdleForAMinute) {
  Away program(lab_, 1, 2);
  program.ends_well();
  EXPECT_FALSE(mover_ends(milliseconds(30'000)));
  EXPECT_TRUE(mover_ends(milliseconds(60'000)));
  Away(lab_, 1, 2).ends_well();
}

TEST_F(MoverProcess, IsReplacedAfterItsDeath) {
  Away program(lab_, 1, 2);
  const std::vector<pid_t> mover = movers(lab_, 1);
  ASSERT_EQ(mover.size(), 1u);
  kill(mover.front(), SIGKILL);
  ASSERT_TRUE(wait_until([&] { return !fs::exists("/proc/" + std::to_string(mover.front())); }));
  program.goes_to("home");
  program.goes_to("3");
  program.ends_well();
}

// The move to node2 hangs, because that node's host stops in the middle of it.
TEST_F(MoverProcess, AHungMoveBlocksNoOtherAndIsFinishedWithoutHomed) {
  lab_.kill_homed(2);
  lab_.restart_homed(2, "arrive-placed:stop");
  ASSERT_TRUE(wait_until([&] { return lab_.health().empty(); }));
  Away hung(lab_, 1, 3);
  hung.goes_to("home");
  const pid_t pid = std::stoi(hung.pid());
  std::string trouble;
  const auto asker = migrate_until_stopped(lab_, pid, "node2", 2, &trouble);
  ASSERT_TRUE(asker) << trouble;

  Away(lab_, 1, 3).ends_well();
  EXPECT_FALSE(asker->ended());

  lab_.kill_homed(1);
  EXPECT_EQ(movers(lab_, 1).size(), 1u);
  kill(stopped_host(lab_, 2), SIGCONT);
  EXPECT_TRUE(mover_ends());
  lab_.restart_homed(1);
  EXPECT_TRUE(wait_until([&] { return where(lab_, pid) == "node2"; })) << lab_.logs();
  hung.ends_well();
}

TEST(MoveRefusal, AFileNameDoesNotMakeAProcessBusy) {
  EXPECT_EQ(output_of(shared_lab(), R"py(
import tempfile
with tempfile.NamedTemporaryFile(prefix="busy: try again", buffering=0) as file:
    file.truncate(2 << 30)  # Without its name, so large a file cannot travel.
    child = subprocess.Popen(
        [sys.executable, "-c", "import mmap, sys; f = open(sys.argv[1]); "
         "m = mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ); input('x')",
         file.name], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    child.stdout.read(1)
answer = homed({"op": "migrate", "pid": child.pid, "to": "node2"})
child.kill()
print(answer["ok"], "busy: try again" in answer["reason"], answer.get("code"))
)py"),
            "False True None\n");
}

}  // namespace
}  // namespace omig::test
