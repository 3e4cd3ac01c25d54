// SPDX-License-Identifier: Apache-2.0
// The matrix of docs/internals/faults.md: something goes wrong in the world at each moment of a program's life away. A
// moment is a point of a move, at which the host that carries it out is stopped and, a little before or after the
// fault, goes on; or a visit without a move, of a program that works or that sits in a call. The program must end as it
// does natively and be able to move afterwards, or end as documented and leave nothing behind.
//
// What is over at once is tried in a test for each moment. What lasts is tried at all moments at the same time, each
// with a lab of its own: nearly all of that time is spent waiting.
#include <fmt/format.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <signal.h>
#include <sys/wait.h>

#include <algorithm>
#include <functional>
#include <future>
#include <optional>
#include <random>
#include <semaphore>
#include <thread>

#include "tests/system/compare.h"
#include "tests/system/freezer.h"
#include "tests/system/mover.h"
#include "tests/system/network.h"
#include "tests/system/other_homed.h"
#include "tests/system/scarce.h"
#include "tests/system/wait.h"

namespace omig::test {

namespace {

struct Moment {
  const char* point;  // of a move; empty: there is none
  int node;           // whose host stops there
  const char* from;   // where the program is before the move: "home" or a node
  const char* to;
  bool in_call = false;  // without a move: it sits in a call that does not end
};
constexpr Moment kMoves[] = {
    {"before-freeze", 1, "home", "node2"},        {"frozen", 1, "home", "node2"},
    {"image-sent", 1, "home", "node2"},           {"pages-sent", 1, "home", "node2"},
    {"before-divert", 1, "home", "node2"},        {"after-divert", 1, "home", "node2"},
    {"arrive-placed", 2, "home", "node2"},        {"arrive-restored", 2, "home", "node2"},
    {"arrive-before-commit", 2, "home", "node2"}, {"arrive-committed", 2, "home", "node2"},
    {"home-captured", 2, "node2", "home"},        {"home-prepared", 2, "node2", "home"},
    {"relay-captured", 2, "node2", "node3"},      {"arrive-placed", 3, "node2", "node3"},
    {"arrive-restored", 3, "node2", "node3"},     {"arrive-before-commit", 3, "node2", "node3"},
    {"arrive-committed", 3, "node2", "node3"}};
constexpr Moment kVisit{"", 2, "node2", "node2"}, kCall{"", 2, "node2", "node2", true};

constexpr u64 kSmallMemory = 128 * kMiB;

enum class Fault {
  reset,          // all connections of both nodes
  partition_1s,   // the visited node is unplugged
  homed_at_home,  // killed, and started again
  homed_visited,  //
  clocks,         // home's homed lives a day ahead, the visited node's a day behind
  deputy_killed,  // with what its engine was doing: the program ends
  disk_full,      // under all that daemons and hosts write, on all nodes, until the move is over
  out_of_memory,  // on the visited node: its kernel kills the guest
  standstill_7s,  // of all that runs on the visited node, which cannot be reached either
  partition_10s,  // longer than a move's own time-outs
  partition_60s,  // longer than a connection lives
};
constexpr const char* kNames[] = {"reset",         "partition_1s",  "homed_at_home", "homed_visited",
                                  "clocks",        "deputy_killed", "disk_full",     "out_of_memory",
                                  "standstill_7s", "partition_10s", "partition_60s"};
const char* name_of(Fault fault) { return kNames[static_cast<size_t>(fault)]; }

milliseconds length_of(Fault fault) {
  switch (fault) {
    case Fault::partition_1s: return milliseconds(1'000);
    case Fault::standstill_7s: return milliseconds(7'000);
    case Fault::partition_10s: return milliseconds(10'000);
    case Fault::partition_60s: return milliseconds(60'000);
    default: return milliseconds(0);
  }
}

std::string name_of(const Moment& moment) {
  if (*moment.point == '\0') return moment.in_call ? "in_a_call" : "visit";
  std::string name = fmt::format("{}_{}_{}", moment.point, moment.from, moment.to);
  std::replace(name.begin(), name.end(), '-', '_');
  return name;
}

enum class Fate { goes_on, ends, either };

Fate fate_of(const Moment& moment, Fault fault) {
  if (fault == Fault::deputy_killed) return Fate::ends;
  if (fault != Fault::out_of_memory) return Fate::goes_on;
  // It ends if the guest that is killed is the only copy. At two points the last word is under way meanwhile.
  const std::string_view point = moment.point;
  if (point == "after-divert" || point == "home-prepared") return Fate::either;
  return point.empty() || point == "arrive-committed" || point == "home-captured" ? Fate::ends : Fate::goes_on;
}

// Of the cells that are tried at the same time so many are at work; the others wait for a fault to end, or to begin.
class Turn {
 public:
  Turn() { turns().acquire(); }
  ~Turn() { turns().release(); }
  Turn(const Turn&) = delete;
  Turn& operator=(const Turn&) = delete;
  // Does that after some time, in which it is others' turn.
  static void after(milliseconds time, const std::function<void()>& act) {
    if (time.count() == 0) return act();
    turns().release();
    poll(nullptr, 0, static_cast<int>(time.count()));
    act();
    turns().acquire();
  }

 private:
  static std::counting_semaphore<>& turns() {
    static std::counting_semaphore<> turns(std::max(2U, std::thread::hardware_concurrency()));
    return turns;
  }
};

class Cell {
 public:
  Cell(const Moment& moment, Fault fault) : moment_(moment), fault_(fault) {}

  // Why this machine cannot try it; empty: it can.
  std::string obstacle() const {
    if (!lab_.has_namespaces()) return "this machine gives the lab no network namespaces";
    if (fault_ == Fault::standstill_7s && !freezer_.exists()) return "no cgroup here whose processes can be frozen";
    if (disk_ && !disk_->mounted()) return "no small file system can be mounted here";
    if (memory_ && !memory_->exists()) return "no memory cgroup can be made here";
    return "";
  }

  // What was not as it must be, with all that is needed to understand it; empty: nothing.
  std::string run() {
    const bool lasts = length_of(fault_) > milliseconds(1'000);
    // Those of the long faults go on all at the same time: most of them wait for their call.
    const bool works = *moment_.point == '\0' ? !moment_.in_call : !lasts;
    const Command program =
        works ? worker(lasts ? 50'000 : 2'000) : Command{.words = {build_path("tests/programs/files_blocked_read")}};
    const milliseconds limit = length_of(fault_) + milliseconds(lasts ? 180'000 : 60'000);
    if (fault_ == Fault::partition_60s) lab_.omctl(1, {"set", "patience", "70"});
    const auto act = [&](pid_t pid) { return disturb(pid); };
    if (fate_ == Fate::goes_on) return unlike_native(program, program, lab_, act, limit);

    MovePlan plan;
    plan.instead = act;
    const MovedRun got = run_program(program, Flavour::moved, &lab_, plan);
    std::string wrong = got.trouble;
    const bool killed =
        !got.outcome.timed_out && WIFSIGNALED(got.outcome.status) && WTERMSIG(got.outcome.status) == SIGKILL;
    if (!killed && fate_ == Fate::either)
      wrong = differences(got, run_program(program, Flavour::native, nullptr, {}));
    else if (!killed)
      wrong += "it was killed, and ended otherwise: " + got.outcome.describe();
    else if (memory_ && got.outcome.err.find(fmt::format("node{}", visited_)) == std::string::npos)
      wrong += "it does not say where it was lost: " + got.outcome.err + "\n";
    for (const int node : {1, 2, 3}) {
      if (!wait_until([&] { return lab_.hosts(node).empty(); })) wrong += fmt::format("node{} still serves it\n", node);
      if (read_file(lab_.state_dir(node) / "host.log").find("crashed") != std::string::npos)
        wrong += fmt::format("a host of node{} crashed, and would have taken other guests with it\n", node);
    }
    wrong += lab_.health();
    return wrong.empty() ? "" : wrong + circumstances(got, &lab_);
  }

 private:
  std::string disturb(pid_t pid) {
    const bool leaves_a_node = std::string(moment_.from) != "home";
    const bool moves = *moment_.point != '\0';
    // A host has the environment of the homed that started it.
    const bool own_host = leaves_a_node && moment_.node == 2;
    std::string trouble;
    if (memory_) memory_->set_limit(room_), memory_->take(lab_.homed(visited_));
    if (own_host) arm(pid);
    if (leaves_a_node && !(trouble = migrate(lab_, pid, moment_.from)).empty()) return trouble;
    if (!own_host) arm(pid);
    if (moment_.in_call) until_blocked(pid);

    std::unique_ptr<Child> mover;
    if (moves && !(mover = migrate_until_stopped(lab_, pid, moment_.to, moment_.node, &trouble))) return trouble;
    const pid_t host = moves ? stopped_host(lab_, moment_.node) : 0;
    const bool a_little_before = random_() % 2 == 0 && !memory_;  // to use that up takes longer than a move
    const int a_little = static_cast<int>(random_() % 20);
    if (moves && a_little_before) kill(host, SIGCONT), poll(nullptr, 0, a_little);
    begin(pid);
    if (moves && !a_little_before) poll(nullptr, 0, a_little), kill(host, SIGCONT);
    Turn::after(length_of(fault_), [&] { end(); });

    if (mover && !mover->wait_for_end(milliseconds(60'000))) return "migrate never ended";
    if (fate_ != Fate::goes_on) return "";
    if (memory_ && mover->outcome().succeeded()) return "it is said to have arrived where its guest was killed";
    if (disk_ && !moves && !(trouble = migrate(lab_, pid, "home")).empty()) return "with a full disk: " + trouble;
    if (disk_) disk_->make_room();
    if (!is_alive(pid)) return "it was lost";
    if (moves) restart(moment_.node, pid);
    wait_until([&] { return lab_.health().empty(); });
    if (trouble = migrate(lab_, pid, "home"); !trouble.empty()) return "home: " + trouble;
    return migrate(lab_, pid, "node3");
  }

  void begin(pid_t pid) {
    switch (fault_) {
      case Fault::reset: network_.reset(1), network_.reset(visited_); break;
      case Fault::homed_at_home: lab_.kill_homed(1); break;
      case Fault::homed_visited: lab_.kill_homed(visited_); break;
      case Fault::clocks:
        clocks_[0].set_ahead(std::chrono::hours(24));
        clocks_[1].set_ahead(std::chrono::hours(-24));
        break;
      case Fault::deputy_killed: kill(pid, SIGKILL); break;
      case Fault::disk_full: disk_->fill(); break;
      case Fault::out_of_memory: Hog(*memory_, room_); break;
      case Fault::standstill_7s:
        network_.unplug(visited_);
        freezer_.take_everybody();
        standstill_.emplace(freezer_);
        break;
      case Fault::partition_1s:
      case Fault::partition_10s:
      case Fault::partition_60s: network_.unplug(visited_); break;
    }
  }
  void end() {
    standstill_.reset();
    network_.plug();
    if (fault_ == Fault::homed_at_home) lab_.restart_homed(1);
    if (fault_ == Fault::homed_visited) lab_.restart_homed(visited_);
  }

  // Hosts that stop at the point, and the clocks that are to go wrong.
  void arm(pid_t pid) {
    for (const int node : {1, 2, 3}) {
      const bool stops = node == moment_.node && *moment_.point != '\0';
      const bool own_clock = fault_ == Fault::clocks && (node == 1 || node == visited_);
      if (!stops && !own_clock) continue;
      restart(node, pid, stops ? fmt::format("{}:stop", moment_.point) : "",
              own_clock ? clocks_[node == 1 ? 0 : 1].variables() : Variables{});
    }
  }
  void restart(int node, pid_t pid, const std::string& fault = "", const Variables& variables = {}) {
    lab_.kill_homed(node);
    lab_.restart_homed(node, fault, variables);
    if (memory_ && node == visited_) memory_->take(lab_.homed(node));
    wait_until([&] { return lab_.health().empty() && !where(lab_, pid).empty(); });
  }

  Turn turn_;
  const Moment moment_;
  const Fault fault_;
  const int visited_ = std::string(moment_.to) == "node3" ? 3 : 2;
  std::mt19937_64 random_{run_seed()};
  const Fate fate_ = fate_of(moment_, fault_);
  const std::unique_ptr<SmallDisk> disk_ =
      fault_ == Fault::disk_full ? std::make_unique<SmallDisk>("state", "16m") : nullptr;
  const std::unique_ptr<SmallMemory> memory_ =
      fault_ == Fault::out_of_memory ? std::make_unique<SmallMemory>(kSmallMemory) : nullptr;
  Lab lab_{3, {}, disk_ ? disk_->place() : fs::path()};
  // The kernel must prefer the hog, who counts for a quarter of it, to homed, which is large under a sanitizer.
  const u64 room_ = std::max(kSmallMemory, 8 * 1024 * resident_kib(lab_.homed(visited_)));
  Network network_{lab_};
  OwnClock clocks_[2];
  Freezer freezer_{lab_, visited_};
  std::optional<Freezer::Standstill> standstill_;
};

// ---- faults that are over at once

using Tried = std::pair<Moment, Fault>;

std::vector<Tried> short_ones() {
  std::vector<Tried> all;
  for (const Fault fault : {Fault::reset, Fault::partition_1s, Fault::homed_at_home, Fault::homed_visited,
                            Fault::clocks, Fault::deputy_killed, Fault::disk_full, Fault::out_of_memory}) {
    for (const Moment& moment : kMoves) all.emplace_back(moment, fault);
    all.emplace_back(kVisit, fault);
    all.emplace_back(kCall, fault);
  }
  return all;
}

void PrintTo(const Tried& tried, std::ostream* out) { *out << name_of(tried.first) << " " << name_of(tried.second); }

class Matrix : public testing::TestWithParam<Tried> {};

TEST_P(Matrix, EndsAsItMust) {
  Cell cell(GetParam().first, GetParam().second);
  if (const std::string obstacle = cell.obstacle(); !obstacle.empty()) GTEST_SKIP() << obstacle;
  const std::string wrong = cell.run();
  EXPECT_TRUE(wrong.empty()) << wrong;
}

INSTANTIATE_TEST_SUITE_P(All, Matrix, testing::ValuesIn(short_ones()), [](const auto& info) {
  return fmt::format("{}_{}", name_of(info.param.first), name_of(info.param.second));
});

// ---- faults that last

void PrintTo(Fault fault, std::ostream* out) { *out << name_of(fault); }

class MatrixAtOnce : public testing::TestWithParam<Fault> {};

TEST_P(MatrixAtOnce, EndsAsItMust) {
  std::vector<Moment> moments(std::begin(kMoves), std::end(kMoves));
  moments.insert(moments.end(), {kVisit, kCall});
  if (const std::string obstacle = Cell(kVisit, GetParam()).obstacle(); !obstacle.empty()) GTEST_SKIP() << obstacle;
  std::vector<std::future<std::string>> cells;
  for (const Moment& moment : moments)
    cells.push_back(std::async(std::launch::async, [&moment] { return Cell(moment, GetParam()).run(); }));
  for (size_t i = 0; i < cells.size(); ++i) {
    const std::string wrong = cells[i].get();
    EXPECT_TRUE(wrong.empty()) << name_of(moments[i]) << ": " << wrong;
  }
}

INSTANTIATE_TEST_SUITE_P(All, MatrixAtOnce,
                         testing::Values(Fault::standstill_7s, Fault::partition_10s, Fault::partition_60s),
                         [](const auto& info) { return name_of(info.param); });

}  // namespace

}  // namespace omig::test
