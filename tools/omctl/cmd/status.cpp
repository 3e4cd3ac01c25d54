// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/status.h"

#include <fmt/format.h>

#include <algorithm>
#include <ctime>

#include "lib/client/facts.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/commands.h"

namespace omig {
namespace {

struct LastHour {
  u32 moves = 0, failed_moves = 0, lost_programs = 0;
};

LastHour last_hour_of(const Json& log) {
  const i64 since_ms = (std::time(nullptr) - 3'600) * 1000;
  LastHour hour;
  for (const Json& move : log.value("moves", Json::array()))
    if (field<i64>(move, "at_ms", 0) >= since_ms)
      (field(move, "ok", false) ? hour.moves : hour.failed_moves) += field(move, "times", 1U);
  for (const Json& event : log.value("events", Json::array()))
    if (field<i64>(event, "at_ms", 0) >= since_ms && text_field(event, "event") == "guest_lost") ++hour.lost_programs;
  return hour;
}

// `answers` has homed's answer to each operation under its name.
Json status_report(const Json& answers) {
  constexpr u32 kFailuresByChance = 4;  // A program may end while it is being moved.
  const Json &nodes = answers["nodes"], &settings = answers["settings"]["settings"];
  const Json health = cluster_health(nodes);
  const LastHour hour = last_hour_of(answers["log"]);
  const auto measured = [&](const char* key) { return static_cast<u32>(field(health["measurements"], key, 0.0)); };
  const u32 expected = measured("nodes_up") + measured("nodes_down");
  std::vector<std::string> problems;
  for (const Json& fault : health["faults"]) problems.push_back(text_field(fault, "text"));
  if (std::ranges::any_of(nodes["nodes"], [](const Json& node) { return field(node, "left", false); }))
    problems.emplace_back("this node has left its cluster (omctl join HOST)");
  else if (expected == 1)
    problems.emplace_back("there is no other node (omctl help cluster)");
  if (!field(settings, "balance", true)) problems.emplace_back("automatic moves are off (omctl set balance on)");
  if (settings.value("policy", "") == "home") problems.emplace_back("the policy moves nothing (omctl set policy omig)");
  if (hour.lost_programs > 0) problems.emplace_back("a program was lost in the last hour (omctl log)");
  if (hour.moves == 0 && hour.failed_moves > kFailuresByChance) problems.emplace_back("moves fail (omctl doctor)");
  double cpus = 0, load = 0;
  NodeFacts self;
  for (const Json& node : nodes["nodes"]) {
    const NodeFacts facts = facts_of(node);
    if (facts.self) self = facts;
    if (!facts.up()) continue;
    cpus += facts.cpus;
    load += field(node, "runnable", 0.0) + field(node, "reserved", 0.0);
  }
  return {{"ok", problems.empty()},
          {"problems", problems},
          {"node", self.name},
          {"endpoint", self.endpoint},
          {"service", describe_service(settings)},
          {"nodes", expected},
          {"nodes_up", measured("nodes_up")},
          {"cpus", cpus},
          {"load", load},
          {"processes", answers["ps"]["processes"].size()},
          {"away", self.away},
          {"guests", self.guests},
          {"moves", hour.moves},
          {"failed_moves", hour.failed_moves},
          {"lost_programs", hour.lost_programs}};
}

void print_status_report(const Json& report) {
  constexpr size_t kMostNamed = 3;
  auto problems = report["problems"].get<std::vector<std::string>>();
  if (problems.size() > kMostNamed) {
    problems[kMostNamed] = fmt::format("and {} more (omctl status --json)", problems.size() - kMostNamed);
    problems.resize(kMostNamed + 1);
  }
  const auto count = [&](const char* key) { return field(report, key, 0U); };
  print_line("{}.", problems.empty() ? "All is well" : fmt::format("Needs attention: {}", fmt::join(problems, "; ")));
  print_line("node       {} at {} {}", text_field(report, "node"), text_field(report, "endpoint"),
             text_field(report, "service"));
  print_line("cluster    {} of {} nodes up, load {:.2f} on {:.2f} CPUs", count("nodes_up"), count("nodes"),
             field(report, "load", 0.0), field(report, "cpus", 0.0));
  print_line("processes  {} of this node, {} of them away, {} visiting", count("processes"), count("away"),
             count("guests"));
  print_line("last hour  {} moved, {} not moved, {} lost", count("moves"), count("failed_moves"),
             count("lost_programs"));
}

}  // namespace

std::string describe_service(const Json& settings) {
  const auto is_on = [&](const char* name) { return field(settings, name, false); };
  if (is_on("block") && is_on("lstay")) return "is drained";
  if (!is_on("block") && !field(settings, "balance", true)) return "moves programs only by hand (balance is off)";
  const char* const guests = is_on("block")   ? "takes no guests (block is on)"
                             : is_on("quiet") ? "attracts no guests (quiet is on)"
                                              : "takes guests";
  const char* const own = is_on("stay")                      ? "keeps all programs (stay is on)"
                          : is_on("lstay")                   ? "keeps its programs (lstay is on)"
                          : field(settings, "balance", true) ? "lets its programs leave"
                                                             : "keeps its programs (balance is off)";
  return fmt::format("{} and {}", guests, own);
}

int status_main(const cli::Words& words) {
  CLI::App app{"say in five lines whether this node and its cluster are well", "omctl status"};
  bool json = false;
  cli::json_flag(app, json);
  cli::example(app, "  omctl status");
  if (const auto end = cli::parse(app, words)) return *end;
  Json answers;
  for (const char* op : {"ps", "nodes", "settings", "log"}) {
    const auto answer = ask_homed({{"op", op}});
    if (!answer) return 1;
    if (!field(*answer, "ok", false)) return refused(*answer);
    answers[op] = *answer;
  }
  const Json report = status_report(answers);
  if (json)
    print_json(report);
  else
    print_status_report(report);
  return field(report, "ok", false) ? 0 : 1;
}

}  // namespace omig
