// SPDX-License-Identifier: Apache-2.0
// The CPU time that all nodes together spend on one move of a small program.
//
// Work may follow a move's answer, such as tearing a sandbox down or making the next one. So each batch of moves is
// measured together with a pause behind it, and what the idle lab uses in the same time is subtracted. Kernel threads
// belong to no cgroup but do much of the work of removing namespaces, so those of the whole machine are counted too.
#include <functional>
#include <map>
#include <thread>

#include "tests/bench/budgets.h"
#include "tests/bench/metered_lab.h"

namespace omig::test {

namespace {

constexpr milliseconds kAftermath{750};
constexpr milliseconds kIdleWindow{1000};  // This is a whole number of homed's periods.
constexpr int kStarts = 500;

struct CpuUse {
  double nodes_s = 0;
  double kernel_threads_s = 0;
  double wall_s = 0;
};

std::map<pid_t, double> kernel_thread_seconds() {
  std::map<pid_t, double> used;
  std::istringstream children(read_file("/proc/2/task/2/children"));
  if (read_file("/proc/2/comm") != "kthreadd\n") return used;  // A container does not see them.
  for (pid_t pid = 0; children >> pid;) used[pid] = process_cpu_seconds(pid);
  return used;
}

CpuUse use_during(const MeteredLab& lab, const std::function<void()>& action) {
  std::map<pid_t, double> threads_before = kernel_thread_seconds();
  const double nodes_before = lab.cpu_seconds();
  const auto start = Clock::now();
  action();
  CpuUse use{.nodes_s = lab.cpu_seconds() - nodes_before, .wall_s = seconds_since(start)};
  for (const auto& [pid, seconds] : kernel_thread_seconds())
    use.kernel_threads_s += std::max(0.0, seconds - threads_before[pid]);
  return use;
}

// The milliseconds of CPU time per operation, one value for each round.
struct Costs {
  Numbers total_ms;
  Numbers kernel_threads_ms;

  void measure(const MeteredLab& lab, int operations, const std::function<void()>& batch) {
    const auto idle = [] { std::this_thread::sleep_for(kIdleWindow); };
    std::this_thread::sleep_for(kAftermath);
    const CpuUse before = use_during(lab, idle);
    const CpuUse busy = use_during(lab, [&] {
      batch();
      std::this_thread::sleep_for(kAftermath);
    });
    const CpuUse after = use_during(lab, idle);
    const auto net_ms = [&](double CpuUse::* part) {
      // A disturbance only ever adds to an idle window, so the quieter one is the better estimate.
      const double idle_rate = std::min(before.*part / before.wall_s, after.*part / after.wall_s);
      return std::max(0.0, busy.*part - idle_rate * busy.wall_s) * 1000 / operations;
    };
    kernel_threads_ms.push_back(net_ms(&CpuUse::kernel_threads_s));
    total_ms.push_back(net_ms(&CpuUse::nodes_s) + kernel_threads_ms.back());
  }
};

// The first moves of a lab make its connections and fill its caches.
void warm_up(const MeteredLab& lab) {
  const auto sleeper = lab.start({"sleep", "0"});
  const pid_t pid = sleeper->wait_ready().pid;
  for (const char* to : {"node2", "node3", "home"}) lab.migrate(pid, to);
  sleeper->go();
  sleeper->finish();
}

}  // namespace

void bench_move_cpu(const BenchOptions& options, Report& report) {
  const MeteredLab lab(3);
  warm_up(lab);
  const auto starter = lab.start({"start", std::to_string(kStarts)}, false);
  starter->wait_ready();
  Numbers start_ms;
  Costs unmoved;
  Costs out;
  Costs on;
  Costs home;
  for (int round = 0; round < options.rounds; ++round) {
    const CpuUse starts = use_during(lab, [&] {
      starter->go();
      starter->wait_ready();
    });
    start_ms.push_back(starts.nodes_s * 1000 / kStarts);

    const auto staying = lab.start({"many", std::to_string(options.moves), "sleep", "0"});
    staying->wait_ready(options.moves);
    unmoved.measure(lab, options.moves, [&] {
      staying->go(options.moves);
      staying->finish();
    });

    const auto sleepers = lab.start({"many", std::to_string(options.moves), "sleep", "0"});
    const std::vector<pid_t> pids = sleepers->wait_ready(options.moves);
    const auto returning = lab.start({"many", std::to_string(options.moves), "sleep", "0"});
    const std::vector<pid_t> returning_pids = returning->wait_ready(options.moves);
    // The programs end away, so that the cost of a move out includes the removal of its sandbox. What their end
    // costs at home as well is subtracted below.
    out.measure(lab, options.moves, [&] {
      lab.migrate(pids, "node2");
      sleepers->go(options.moves);
      sleepers->finish();
    });
    lab.migrate(returning_pids, "node2");
    on.measure(lab, options.moves, [&] { lab.migrate(returning_pids, "node3"); });
    home.measure(lab, options.moves, [&] { lab.migrate(returning_pids, "home"); });
  }
  const auto add = [&](const char* key, const char* text, const char* budget, const Costs& costs) {
    report.add({key, text, median(costs.total_ms) / median(start_ms), "starts", budget,
                fmt::format("{:.2f} ms ({:.2f} in kernel threads) / {:.3f} ms for /bin/true", median(costs.total_ms),
                            median(costs.kernel_threads_ms), median(start_ms))});
  };
  add("move_cpu_none", "CPU of a small program's end at home", "", unmoved);
  for (double& ms : out.total_ms) ms -= median(unmoved.total_ms);
  add("move_cpu_out", "CPU of a move out and an end there, less that", "<= 12", out);
  add("move_cpu_on", "CPU of a small move on", "", on);
  add("move_cpu_home", "CPU of a small move home", "", home);
}

}  // namespace omig::test
