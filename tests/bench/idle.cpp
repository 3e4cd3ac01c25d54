// SPDX-License-Identifier: Apache-2.0
// What a node costs while nothing runs, in clusters of several sizes, and how long their labs take to come up.
#include <thread>

#include "tests/bench/budgets.h"
#include "tests/bench/metered_lab.h"

namespace omig::test {

void bench_idle(const BenchOptions& options, Report& report) {
  // Each homed examines the processes of the whole lab twice, which is a cost of starting.
  constexpr std::chrono::seconds kStartUp{10};
  constexpr std::chrono::seconds kPerRound{2};
  for (const int nodes : {6, 32, 128}) {
    const auto began = Clock::now();
    const MeteredLab lab(nodes, {"--balance"});
    const double up_s = seconds_since(began);
    std::this_thread::sleep_for(kStartUp);
    const double before = lab.cpu_seconds();
    const auto start = Clock::now();
    std::this_thread::sleep_for(options.rounds * kPerRound);
    const double percent = 100 * (lab.cpu_seconds() - before) / seconds_since(start) / nodes;
    const nlohmann::json known = lab.ask(1, {{"op", "nodes"}}).at("nodes");
    int oldest_ms = 0;
    for (const nlohmann::json& node : known) oldest_ms = std::max(oldest_ms, node.value("age_ms", 0));
    report.add({fmt::format("idle_percent_{}", nodes), fmt::format("CPU of an idle node among {}", nodes), percent, "%",
                "<= 0.3", fmt::format("of one core; up in {:.1f} s; the oldest news is {} ms old", up_s, oldest_ms)});
  }
}

}  // namespace omig::test
