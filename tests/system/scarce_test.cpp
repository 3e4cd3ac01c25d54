// SPDX-License-Identifier: Apache-2.0
// What runs out: the disk at home, the disk that homed keeps its state on, the memory of the node that is to be
// visited. The program must see what it sees natively, or go on where it is; whoever asked for the move gets one line.
#include "tests/system/scarce.h"

#include <fmt/format.h>
#include <gtest/gtest.h>
#include <signal.h>
#include <unistd.h>

#include "lib/image/anchor.h"
#include "tests/system/compare.h"
#include "tests/system/mover.h"
#include "tests/system/refused.h"
#include "tests/system/wait.h"

namespace omig::test {

namespace {

std::string subject(const std::string& name) { return build_path("tests/system/subject_" + name); }

// ---- disks

TEST(FullDisk, AtHomeIsSeenAsNatively) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to mount a small file system";
  SmallDisk disk("full-disk", "300k");
  ASSERT_TRUE(disk.mounted()) << strerror(errno);
  Lab lab(3);  // its nodes see what was mounted before them
  Command program{.words = {subject("full_disk"), disk.place()}};
  MovedRun want = run_program(program, Flavour::native, nullptr, {});
  ASSERT_TRUE(want.outcome.succeeded()) << want.outcome.describe() << want.outcome.err;
  ASSERT_NE(want.outcome.out.find("No space left"), std::string::npos) << want.outcome.out;
  for (Flavour flavour : {Flavour::away, Flavour::moved}) {
    MovePlan plan;
    plan.seed = run_seed();
    MovedRun got = run_program(program, flavour, &lab, plan);
    EXPECT_EQ(differences(got, want), "") << circumstances(got, &lab);
  }
}

// Every file that the daemons and the hosts write during a move lies on the full disk: state, caches, logs.
TEST(FullDisk, UnderTheStateDirectoriesEndsNoMoveBadly) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root to mount a small file system";
  SmallDisk disk("full-state", "8m");
  ASSERT_TRUE(disk.mounted()) << strerror(errno);
  Lab lab(3, {}, disk.place());
  const Command program = worker();
  MovedRun want = run_program(program, Flavour::native, nullptr, {});
  MovePlan plan;
  plan.seed = run_seed();
  plan.instead = [&](pid_t pid) -> std::string {
    auto move = [&](const std::string& target) { return answer_to_migrate(lab, pid, target); };
    disk.fill();
    // It may be made or refused; refused means: where it was, and a line that says what is full and where.
    Outcome out = move("node2");
    if (!out.succeeded()) {
      if (std::string wrong = not_refused(out, "No space left"); !wrong.empty()) return wrong;
      if (out.err.find(disk.place()) == std::string::npos) return "it does not say where: " + out.err;
      if (out.err.find("node2") == std::string::npos) return "it does not say whose disk: " + out.err;
      if (where(lab, pid) != "node1") return "it is not where it was";
    }
    disk.make_room();
    if (std::string trouble = migrate(lab, pid, "node2"); !trouble.empty()) return "with room again: " + trouble;
    disk.fill();
    // On its way back it needs no disk at all.
    if (Outcome back = move("home"); !back.succeeded()) return "home with a full disk: " + back.err;
    disk.make_room();
    if (std::string trouble = migrate(lab, pid, "node3"); !trouble.empty()) return "after all that: " + trouble;
    return "";
  };
  MovedRun got = run_program(program, Flavour::moved, &lab, plan);
  EXPECT_EQ(differences(got, want), "") << circumstances(got, &lab);
  EXPECT_EQ(lab.health(), "");
}

// ---- memory

// Its engine's memory is mapped by the mover that has it frozen, never before.
bool was_ever_frozen(pid_t pid) {
  return read_file(fmt::format("/proc/{}/maps", pid)).find(fmt::format("{:x}-", kSlotsAddress)) != std::string::npos;
}

class SmallNode : public testing::Test {
 protected:
  void SetUp() override {
    if (geteuid() != 0) GTEST_SKIP() << "needs root to make a memory cgroup";
    if (!memory.exists()) GTEST_SKIP() << "no memory cgroup can be made here";
    lab = std::make_unique<Lab>(3);
  }

  // With plenty of memory, homed goes by the figures of its last scan.
  void limit_node3() {
    memory.take(lab->homed(3));
    const std::string limit = std::to_string(kLimitBytes);
    ASSERT_TRUE(wait_until([&] { return lab->omctl(3, {"nodes", "--json"}).out.find(limit) != std::string::npos; }));
  }

  void expect_unharmed(int mib, std::function<std::string(pid_t)> act) {
    const Command program{.words = {subject("pieces"), std::to_string(mib)}};
    const std::string wrong = unlike_native(program, program, *lab, std::move(act));
    EXPECT_TRUE(wrong.empty()) << wrong;
    EXPECT_EQ(lab->health(), "");
  }

  static constexpr u64 kLimitBytes = 256 * kMiB;
  SmallMemory memory{kLimitBytes};
  std::unique_ptr<Lab> lab;  // ends before the cgroup that its processes are in
};

TEST_F(SmallNode, RefusesBeforeTheFreeze) {
  limit_node3();
  expect_unharmed(300, [&](pid_t pid) -> std::string {
    const Outcome out = answer_to_migrate(*lab, pid, "node3");
    if (std::string wrong = not_refused(out, "node3 has not enough memory"); !wrong.empty()) return wrong;
    if (was_ever_frozen(pid)) return "it was frozen for a move that could not be";
    memory.set_limit(1024 * kMiB);
    return migrate(*lab, pid, "node3");
  });
}

TEST_F(SmallNode, RunsOutOfMemoryWhileThePagesArrive) {
  lab->kill_homed(3);
  lab->restart_homed(3, "arrive-placed:stop");
  limit_node3();
  memory.set_limit(400 * kMiB);
  expect_unharmed(200, [&](pid_t pid) -> std::string {
    std::string trouble;
    const auto mover = migrate_until_stopped(*lab, pid, "node3", 3, &trouble);
    if (!mover) return trouble;
    const pid_t host = stopped_host(*lab, 3);
    if (!memory.has(host)) return "the host is not in the cgroup";
    {
      u64 left = memory.left();
      if (left < 150 * kMiB) return fmt::format("too little left for this test: {} MiB", left / kMiB);
      Hog hog(memory, left - 80 * kMiB);
      if (!hog.fed()) return "nobody could take the memory";
      kill(host, SIGCONT);
      if (!mover->wait_for_end(milliseconds(60'000))) return "migrate never ended";
      if (std::string wrong = not_refused(mover->outcome(), "killed on node3 while it arrived"); !wrong.empty())
        return wrong;
      if (where(*lab, pid) != "node1") return "it is not where it was";
    }
    if (std::string sick = lab->health(); sick.empty()) lab->kill_homed(3);
    lab->restart_homed(3);
    return migrate(*lab, pid, "node3");
  });
}

}  // namespace

}  // namespace omig::test
