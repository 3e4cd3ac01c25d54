// SPDX-License-Identifier: Apache-2.0
// The round trips of a move are the slope of its duration against the delay of the network. Two labs that differ only
// in --delay move the same program in turns. Other work on the machine only adds time, so the fastest move counts.
#include <array>

#include "tests/bench/budgets.h"
#include "tests/bench/metered_lab.h"

namespace omig::test {

namespace {

constexpr int kShortDelayMs = 5;
constexpr int kLongDelayMs = 45;

struct Leg {
  const char* name;
  const char* to;
  const char* budget;
};
constexpr std::array kLegs{Leg{"out", "node2", "<= 4"}, Leg{"on", "node3", ""}, Leg{"home", "home", ""}};

class DelayedMoves {
 public:
  explicit DelayedMoves(int delay_ms)
      : lab_(3, {"--delay", std::to_string(delay_ms)}),
        sleeper_(lab_.start({"sleep", "0"})),
        pid_(sleeper_->wait_ready().pid) {
    // The first moves make the connections and fill the caches.
    for (const Leg& leg : kLegs) lab_.migrate(pid_, leg.to);
  }

  void run_round() {
    for (size_t leg = 0; leg < kLegs.size(); ++leg) {
      const auto start = Clock::now();
      lab_.migrate(pid_, kLegs.at(leg).to);
      took_ms_.at(leg).push_back(seconds_since(start) * 1000);
    }
  }

  double fastest_ms(size_t leg) const { return std::ranges::min(took_ms_.at(leg)); }

 private:
  MeteredLab lab_;
  std::unique_ptr<Probe> sleeper_;
  pid_t pid_;
  std::array<Numbers, kLegs.size()> took_ms_;
};

}  // namespace

void bench_round_trips(const BenchOptions& options, Report& report) {
  DelayedMoves near(kShortDelayMs);
  DelayedMoves far(kLongDelayMs);
  for (int round = 0; round < 2 * options.rounds; ++round) {
    near.run_round();
    far.run_round();
  }
  for (size_t i = 0; i < kLegs.size(); ++i) {
    const Leg& leg = kLegs.at(i);
    report.add({fmt::format("round_trips_{}", leg.name), fmt::format("round trips of a small move {}", leg.name),
                (far.fastest_ms(i) - near.fastest_ms(i)) / (kLongDelayMs - kShortDelayMs), "trips", leg.budget,
                fmt::format("{:.1f} ms at --delay {}, {:.1f} ms at --delay {}", near.fastest_ms(i), kShortDelayMs,
                            far.fastest_ms(i), kLongDelayMs)});
  }
}

}  // namespace omig::test
