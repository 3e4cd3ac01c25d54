// SPDX-License-Identifier: Apache-2.0
// io_uring against plain system calls. Two labs that differ only in OMIG_IO_URING do the same work in turns.
#include <array>
#include <functional>

#include "tests/bench/budgets.h"
#include "tests/bench/metered_lab.h"

namespace omig::test {

namespace {

// The machine's speed drifts within seconds, so the sides take many short turns.
constexpr int kCallsPerTurn = 1'920;
constexpr int kTurnsPerRound = 10;

// Index 0 is the side with io_uring, index 1 the side with plain calls.
template <typename T>
using Sides = std::array<T, 2>;

// One value per round, for one unit of work: a call or a MiB.
struct Samples {
  Numbers wall_us;
  Numbers cpu_us;

  // `work` returns how many units it has done.
  void measure(const MeteredLab& lab, const std::function<double()>& work) {
    const double cpu_before = lab.cpu_seconds();
    const auto start = Clock::now();
    const double units = work();
    wall_us.push_back(seconds_since(start) * 1e6 / units);
    cpu_us.push_back((lab.cpu_seconds() - cpu_before) * 1e6 / units);
  }
};

// The side that goes first changes every round, so that a machine that is slowing down favours neither.
void in_turns(int rounds, const std::function<void(size_t side)>& action) {
  for (int round = 0; round < rounds; ++round)
    for (const int turn : {0, 1}) action(static_cast<size_t>((round + turn) % 2));
}

Sides<Samples> measure_calls(const Sides<MeteredLab>& labs, int rounds, int guests, int threads) {
  const int calls = kCallsPerTurn / (guests * threads);
  Sides<std::unique_ptr<Probe>> callers;
  const auto run_round = [&](size_t side) {
    callers.at(side)->go(guests);
    callers.at(side)->wait_ready(guests);
    return calls * guests * threads;
  };
  in_turns(1, [&](size_t side) {
    callers.at(side) =
        labs.at(side).start({"many", std::to_string(guests), "call", std::to_string(threads), std::to_string(calls)});
    labs.at(side).migrate(callers.at(side)->wait_ready(guests), "node2");
    run_round(side);  // This warms the links up.
  });
  Sides<Samples> samples;
  in_turns(rounds * kTurnsPerRound,
           [&](size_t side) { samples.at(side).measure(labs.at(side), [&] { return run_round(side); }); });
  return samples;
}

Sides<Samples> measure_stream(const Sides<MeteredLab>& labs, int rounds, int mib) {
  Sides<std::unique_ptr<Probe>> sleepers;
  Sides<pid_t> pids{};
  in_turns(1, [&](size_t side) {
    sleepers.at(side) = labs.at(side).start({"sleep", std::to_string(mib)});
    pids.at(side) = sleepers.at(side)->wait_ready().pid;
  });
  Sides<Samples> samples;
  in_turns(rounds, [&](size_t side) {
    const MeteredLab& lab = labs.at(side);
    samples.at(side).measure(lab,
                             [&] { return lab.migrate(pids.at(side), "node2").at("bytes").get<double>() / (1 << 20); });
    lab.migrate(pids.at(side), "home");
  });
  return samples;
}

Row time_row(std::string key, const std::string& text, const char* budget, const Numbers& ring, const Numbers& plain) {
  return {std::move(key),
          text + ", ring/plain",
          median(ring) / median(plain),
          "x",
          budget,
          fmt::format("{:.1f} us / {:.1f} us", median(ring), median(plain))};
}

void report_load(Report& report, const std::string& key, const std::string& text, const char* unit,
                 const char* cpu_budget, const Sides<Samples>& samples) {
  const auto& [ring, plain] = samples;
  report.add(time_row(key + "_cpu", fmt::format("{}, CPU per {}", text, unit), cpu_budget, ring.cpu_us, plain.cpu_us));
  const double ring_rate = 1e6 / median(ring.wall_us);
  const double plain_rate = 1e6 / median(plain.wall_us);
  report.add({key + "_rate", text + ", throughput, ring/plain", ring_rate / plain_rate, "x", "",
              fmt::format("{0:.0f} {2}/s / {1:.0f} {2}/s", ring_rate, plain_rate, unit)});
}

}  // namespace

void bench_io_uring(const BenchOptions& options, Report& report) {
  const Sides<MeteredLab> labs{MeteredLab(2, {}, {{"OMIG_IO_URING", "1"}}),
                               MeteredLab(2, {}, {{"OMIG_IO_URING", "0"}})};
  const Sides<Samples> one = measure_calls(labs, options.rounds, 1, 1);
  report.add(time_row("io_uring_latency", "one forwarded call", "<= 1.00", one[0].wall_us, one[1].wall_us));
  report_load(report, "io_uring_threads", fmt::format("{} busy threads", options.links), "call", "< 1.00",
              measure_calls(labs, options.rounds, 1, options.links));
  report_load(report, "io_uring_guests", fmt::format("{} busy guests", options.links), "call", "< 1.00",
              measure_calls(labs, options.rounds, options.links, 1));
  report_load(report, "io_uring_stream", "page stream", "MiB", "",
              measure_stream(labs, options.rounds, options.stream_mib));
}

}  // namespace omig::test
