// SPDX-License-Identifier: Apache-2.0
// What guests that do nothing cost their home and the visited node together. The schedulers run, as on real nodes.
#include <thread>

#include "tests/bench/budgets.h"
#include "tests/bench/metered_lab.h"

namespace omig::test {

namespace {

constexpr double kMib = 1 << 20;
constexpr int kBudgetGuests = 500;
// homed looks at new processes twice within this time, which is a cost of starting and not of sleeping.
constexpr std::chrono::seconds kSettle{4};
constexpr std::chrono::seconds kWindowPerRound{2};

// Some kernel memory, such as parts of a network namespace, is charged to no cgroup. This figure includes it, and also
// whatever else happens on the machine.
double machine_memory_bytes() {
  std::istringstream lines(read_file("/proc/meminfo"));
  double kib = 0;
  for (std::string line; std::getline(lines, line);)
    for (const char* name : {"AnonPages:", "Shmem:", "Slab:", "KernelStack:", "PageTables:", "Percpu:"})
      if (line.starts_with(name)) kib += std::stod(line.substr(line.find(':') + 1));
  return kib * 1024;
}

void report_cpu(const MeteredLab& lab, const BenchOptions& options, Report& report) {
  const auto counters = [&] {
    return Numbers{lab.cpu_seconds(), process_cpu_seconds(lab.lab().homed(1)), process_cpu_seconds(lab.lab().homed(2))};
  };
  const Numbers before = counters();
  const auto start = Clock::now();
  std::this_thread::sleep_for(options.rounds * kWindowPerRound);
  const Numbers after = counters();
  const double seconds = seconds_since(start);
  const auto percent = [&](size_t i) { return 100 * (after[i] - before[i]) / seconds; };
  report.add({"sleeping_cpu_percent", fmt::format("CPU of {} sleeping guests, both nodes", options.guests), percent(0),
              "%", options.guests == kBudgetGuests ? "<= 3" : "",
              fmt::format("of one core; home's homed {:.2f}%, the visited one {:.2f}%", percent(1), percent(2))});
}

}  // namespace

void bench_sleeping(const BenchOptions& options, Report& report) {
  const MeteredLab lab(2, {"--balance"});
  // One guest comes and stays before the count, so that what the first one sets up for all is not spread over a few.
  const auto first = lab.start({"sleep", "0"});
  lab.migrate(first->wait_ready().pid, "node2");
  const std::optional<double> empty = lab.memory_bytes();
  const double machine_empty = machine_memory_bytes();

  const auto sleepers = lab.start({"many", std::to_string(options.guests), "sleep", "0"});
  const std::vector<pid_t> pids = sleepers->wait_ready(options.guests);
  const std::optional<double> at_home = lab.memory_bytes();
  lab.migrate(pids, "node2");
  std::this_thread::sleep_for(kSettle);
  const std::optional<double> away = lab.memory_bytes();
  const auto per_guest = [&](double bytes) { return bytes / options.guests / kMib; };
  const double machine_mib = per_guest(machine_memory_bytes() - machine_empty);
  const bool charged = empty && at_home && away;
  report.add({"sleeping_guest_mib", "memory of a sleeping guest, both nodes",
              charged ? per_guest(*away - *empty) : machine_mib, "MiB", "<= 1",
              charged ? fmt::format("{:.2f} MiB before it left; {:.2f} MiB by the whole machine's count",
                                    per_guest(*at_home - *empty), machine_mib)
                      : "by the whole machine's count, as there is no memory cgroup"});

  report_cpu(lab, options, report);
  if (const size_t there = lab.ask(2, {{"op", "ps"}}).at("guests").size(); there != pids.size() + 1)
    throw std::runtime_error(fmt::format("node2 has {} guests instead of {}", there, pids.size() + 1));
}

}  // namespace omig::test
