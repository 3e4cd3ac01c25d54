// SPDX-License-Identifier: Apache-2.0
// omig-bench: measures the costs of calls and moves (docs/reference/figures.md).
//
// Absolute figures mean nothing on a shared machine, so every row is a ratio of two things measured in turns within the
// same run, and what is printed is the median of several rounds. All of it runs between two nodes of a fresh lab (root:
// network namespaces and a veth each), with the scheduler off.
#include <fmt/format.h>
#include <poll.h>
#include <signal.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <cmath>
#include <nlohmann/json.hpp>

#include "tests/bench/budgets.h"
#include "tests/bench/running_probe.h"
#include "tests/bench/waits.h"
#include "tests/system/moves.h"

namespace omig::test {

namespace {

using Json = nlohmann::json;

class Bench {
 public:
  Bench(int rounds, Report& report) : lab_(2), rounds_(rounds), report_(report) {
    Json nodes = Json::parse(lab_.omctl(1, {"nodes", "--json"}).out).at("nodes");
    for (const Json& node : nodes) {
      std::string endpoint = node.value("endpoint", "");
      if (node.value("name", "") == "node1") home_address_ = endpoint.substr(0, endpoint.find(':'));
      if (node.value("name", "") == "node2") away_address_ = endpoint.substr(0, endpoint.find(':'));
    }
  }

  void run(const std::string& only) {
    if (wants(only, "home")) at_home();
    if (wants(only, "cpu")) guest_cpu();
    if (wants(only, "calls")) forwarded_calls();
    if (wants(only, "waits")) waits();
    if (wants(only, "protect")) {
      protection("calm", "writing 8 MiB a second", 10);
      protection("busy", "writing all of it twice a second", 650);
    }
    if (wants(only, "move10")) moves(10, rounds_);
    if (wants(only, "move1024")) moves(1024, std::max(3, rounds_ / 2));
  }

 private:
  static bool wants(const std::string& only, const char* part) { return only.empty() || only == part; }

  void add(Row row) { report_.add(std::move(row)); }

  Json migrate(pid_t pid, const std::string& to) {
    Outcome outcome = lab_.omctl(1, {"migrate", "--json", std::to_string(pid), to});
    if (!outcome.succeeded()) throw std::runtime_error("omctl migrate: " + outcome.err + lab_.logs());
    return Json::parse(outcome.out);
  }

  // Preloaded, but never moved, against no omig at all.
  void at_home() {
    for (auto [mode, count, text] : {std::tuple{"calls", "300000", "at home, syscall-heavy, preloaded/native"},
                                     {"forks", "1500", "at home, fork-heavy, preloaded/native"}}) {
      Numbers with, without;
      for (int i = 0; i < 2 * rounds_; i++) {
        // In turns, and in turns who is first: a machine that gets slower must not favour one.
        for (bool preloaded : {i % 2 == 0, i % 2 != 0})
          (preloaded ? with : without).push_back(Probe(lab_, 1, {mode, count}, preloaded).finish().at(0));
      }
      add({fmt::format("home_{}", mode), text, median(with) / median(without), "x", "1.00",
           fmt::format("{:.3f} s / {:.3f} s", median(with), median(without))});
    }
  }

  // The same process computes at home and away in turns.
  void guest_cpu() {
    int rounds = 2 * rounds_;
    Probe probe(lab_, 1, {"cpu", std::to_string(rounds)});
    for (int i = 0; i < rounds; i++) {
      pid_t pid = probe.wait_ready().pid;
      migrate(pid, i % 2 ? "node2" : "home");
      probe.go();
    }
    Numbers all = probe.finish(), home, away;
    for (size_t i = 0; i < all.size(); i++) (i % 2 ? away : home).push_back(all[i]);
    add({"guest_cpu_speed", "guest's CPU speed, away/home", median(home) / median(away), "x", ">= 0.99",
         fmt::format("{:.3f} s at home, {:.3f} s away", median(home), median(away))});
  }

  void forwarded_calls() {
    Probe pong(lab_, 1, {"pong"}, false);
    std::string port = std::to_string(pong.wait_ready().limit_ms);
    Probe guest(lab_, 1, {"forwarded", std::to_string(rounds_)});
    pid_t pid = guest.wait_ready().pid;
    migrate(pid, "node2");
    Numbers bare;
    for (int i = 0; i < rounds_; i++) {
      // From the visited node to home, as the guest's calls go.
      Numbers round = Probe(lab_, 2, {"ping", home_address_, port}, false).finish();
      bare.insert(bare.end(), round.begin(), round.end());
      guest.go();
      if (i + 1 < rounds_) guest.wait_ready();
    }
    Numbers forwarded = guest.finish();
    static constexpr const char* kNames[] = {"getppid",  "read_64", "write_64", "read_4k",
                                             "write_4k", "read_1m", "write_1m"};
    static constexpr const char* kBudgets[] = {"<= 2.40", "<= 2.40", "<= 2.40", "<= 2.40", "<= 2.40", "<= 1.25", ""};
    for (size_t shape = 0; shape < 7; shape++) {
      Numbers a, b;
      for (size_t i = shape; i < forwarded.size(); i += 7) a.push_back(forwarded[i]), b.push_back(bare.at(i));
      add({fmt::format("forwarded_{}", kNames[shape]), fmt::format("forwarded {} / bare TCP round trip", kNames[shape]),
           median(a) / median(b), "x", kBudgets[shape],
           fmt::format("{:.1f} us / {:.1f} us", median(a) / 1e3, median(b) / 1e3)});
    }
  }

  // Waits with a time-out, moved out and home again as long as they last: how late they end.
  void waits() {
    Numbers still[bench::kWaitKinds], moved[bench::kWaitKinds];
    int count = 0;
    for (int i = 0; i < rounds_; i++) {
      for (bool moves : {false, true}) {
        Probe probe(lab_, 1, {"omig-bench-waits"});
        pid_t pid = probe.wait_ready().pid;
        constexpr auto kLastMove = milliseconds(static_cast<int>(bench::kWaitSeconds * 1e3) - 700);
        const auto last = Clock::now() + kLastMove;
        while (moves && Clock::now() < last) migrate(pid, ++count % 2 ? "node2" : "home");
        Numbers late = probe.finish();
        for (int kind = 0; kind < bench::kWaitKinds; kind++) (moves ? moved : still)[kind].push_back(late.at(kind));
      }
    }
    for (int kind = 0; kind < bench::kWaitKinds; kind++) {
      const auto [first, end] = std::minmax_element(moved[kind].begin(), moved[kind].end());
      add({fmt::format("wait_{}_late_ms", kind),
           fmt::format("{} of {} s ends late", bench::kWaits[kind], bench::kWaitSeconds), median(moved[kind]), "ms",
           "-10..10",
           fmt::format("{:.1f}..{:.1f}; not moved {:.1f}; {} moves", *first, *end, median(still[kind]),
                       count / rounds_)});
    }
  }

  void moves(int mib, int rounds) {
    Probe sink(lab_, 2, {"sink"}, false);
    std::string port = std::to_string(sink.wait_ready().limit_ms), size = std::to_string(mib);
    Probe probe(lab_, 1, {"memory", size, std::to_string(2 * rounds)});
    Numbers freeze, total, home_total, ahead, raw;
    double bytes = 0, ahead_bytes = 0;
    for (int i = 0; i < rounds; i++) {
      raw.push_back(mib / Probe(lab_, 1, {"stream", away_address_, port, size}, false).finish().at(0));
      pid_t pid = probe.wait_ready().pid;
      Json out = migrate(pid, "node2");
      probe.go();
      pid = probe.wait_ready().pid;
      Json back = migrate(pid, "home");
      probe.go();
      freeze.push_back(out.at("freeze_ms"));
      total.push_back(out.at("total_ms"));
      bytes = out.at("bytes");
      ahead.push_back(out.at("ahead_ms"));
      ahead_bytes = out.at("ahead_bytes");
      home_total.push_back(back.at("total_ms"));
    }
    Numbers still, still_home, all = probe.finish();
    for (size_t i = 0; i < all.size(); i++) (i % 2 ? still_home : still).push_back(all[i] * 1000);
    std::string what = mib >= 1024 ? "1 GiB" : fmt::format("{} MiB", mib);
    add({fmt::format("move_{}m_freeze_ms", mib), what + " process, freeze", median(freeze), "ms",
         mib >= 1024 ? "<= 10" : "", ""});
    add({fmt::format("move_{}m_stands_still_ms", mib), what + " process, stands still as it sees it", median(still),
         "ms", "", fmt::format("{:.0f} ms on the way home", median(still_home))});
    add({fmt::format("move_{}m_total_ms", mib), what + " process, whole move out", median(total), "ms", "",
         fmt::format("{:.0f} ms home again, all of it changed", median(home_total))});
    // Pre-copy: the stream flows before the freeze, into a target that prepares itself meanwhile.
    for (auto [key, text, budget, sent, took] :
         {std::tuple{"stream_rate", " stream ahead of its freeze / raw TCP", ">= 0.95", ahead_bytes, &ahead},
          {"rate", " whole move / raw TCP stream", "", bytes, &total}}) {
      double rate = sent / 1048576 / (median(*took) / 1000);
      add({fmt::format("move_{}m_{}", mib, key), what + text, rate / median(raw), "x", budget,
           fmt::format("{:.0f} MiB/s / {:.0f} MiB/s", rate, median(raw))});
    }
  }

  // What an image a second costs a program that computes away, and what its node's death costs it then.
  void protection(const char* key, const char* what, int pages_a_step) {
    enum Way { plain, guarded, killed };
    Numbers took[3], longest[3], lost, image_mib, images_ms;
    constexpr int kMib = 256, kSteps = 1500;
    for (int i = 0; i < std::max(2, rounds_ / 2); i++) {
      for (Way way : {plain, guarded, killed}) {
        Probe probe(lab_, 1, {"ageing", std::to_string(kMib), std::to_string(kSteps), std::to_string(pages_a_step)},
                    true, way == plain ? "lock" : "lock,protect=1");
        const pid_t pid = probe.wait_ready().pid;
        migrate(pid, "node2");
        probe.go();
        if (way != plain) poll(nullptr, 0, 4000 + 370 * i);  // somewhere between two images
        if (way == guarded) {
          const Json there = Json::parse(lab_.omctl(2, {"ps", "--json"}).out);
          for (const Json& guest : there.at("guests")) {
            image_mib.push_back(guest.value("image_bytes", 0.0) / 1048576);
            images_ms.push_back(guest.value("image_us", 0.0) / 1000);
          }
        }
        if (way == killed)
          for (const pid_t host : lab_.hosts(2)) kill(host, SIGKILL);
        const Numbers all = probe.finish();
        took[way].push_back(all.at(0));
        longest[way].push_back(all.at(1) * 1000);
      }
      lost.push_back(took[killed].back() - took[guarded].back());
    }
    add({fmt::format("protect_{}", key), fmt::format("{} MiB away, {}, --protect 1", kMib, what),
         median(took[guarded]) / median(took[plain]), "x", "",
         fmt::format("{:.2f} s / {:.2f} s without; an image: {:.0f} MiB, stands still {:.0f} ms", median(took[guarded]),
                     median(took[plain]), median(image_mib), median(images_ms))});
    add({fmt::format("protect_{}_longest_ms", key), "  its longest step", median(longest[guarded]), "ms", "",
         fmt::format("{:.0f} ms without", median(longest[plain]))});
    add({fmt::format("protect_{}_lost_s", key), "  what its node's death cost it", median(lost), "s", "",
         "noticing it, and work done again"});
  }

  Lab lab_;
  int rounds_;
  Report& report_;
  std::string home_address_, away_address_;
};

struct Budget {
  const char* name;
  void (*measure)(const BenchOptions&, Report&);
};
constexpr Budget kBudgetParts[] = {{"move-cpu", bench_move_cpu},
                                   {"round-trips", bench_round_trips},
                                   {"sleeping", bench_sleeping},
                                   {"idle", bench_idle},
                                   {"io-uring", bench_io_uring}};

std::vector<std::string> part_names() {
  std::vector<std::string> names = {"home", "cpu", "calls", "waits", "protect", "move10", "move1024"};
  for (const Budget& part : kBudgetParts) names.emplace_back(part.name);
  return names;
}

void run_parts(const std::string& only, const BenchOptions& options, Report& report) {
  const auto named = [&](const Budget& part) { return only == part.name; };
  if (std::ranges::none_of(kBudgetParts, named)) Bench(options.rounds, report).run(only);
  for (const Budget& part : kBudgetParts)
    if (only.empty() || named(part)) part.measure(options, report);
}

}  // namespace

}  // namespace omig::test

int main(int argc, char** argv) {
  using namespace omig::test;
  BenchOptions options;
  std::string only;
  bool json = false;
  CLI::App app("Measures omig against what it replaces, as ratios of one interleaved run");
  app.add_option("--rounds", options.rounds, "measurements of each kind")->check(CLI::Range(2, 1000));
  app.add_option("--only", only, "one part")->check(CLI::IsMember(part_names()));
  const auto count = [&](const char* name, int& value, const char* summary, int most) {
    app.add_option(name, value, summary)->check(CLI::Range(1, most))->capture_default_str();
  };
  count("--moves", options.moves, "move-cpu: moves of each kind in a round", 1000);
  count("--guests", options.guests, "sleeping: how many guests sleep", 2000);
  count("--links", options.links, "io-uring: how many links are busy", 1000);
  count("--stream-mib", options.stream_mib, "io-uring: the size of the page stream", 65536);
  app.add_flag("--json", json, "print {KEY: {value, unit, budget, text, details}}");
  CLI11_PARSE(app, argc, argv);
  try {
    Report report(json ? stderr : stdout);  // With --json, stdout is for the JSON alone.
    run_parts(only, options, report);
    nlohmann::json all;
    for (const Row& row : report.rows())
      all[row.key] = {{"value", row.value},
                      {"unit", row.unit},
                      {"budget", row.budget},
                      {"text", row.text},
                      {"details", row.details}};
    if (json) fmt::print("{}\n", all.dump(2));
    return 0;
  } catch (const std::exception& error) {
    fmt::print(stderr, "omig-bench: {}\n", error.what());
    return 1;
  }
}
