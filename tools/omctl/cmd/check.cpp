// SPDX-License-Identifier: Apache-2.0
// `omctl check`: a plugin for Nagios and Icinga. Whatever happens, it prints one line and exits with 0 to 3.
#include <fmt/format.h>
#include <sys/utsname.h>

#include <algorithm>
#include <array>
#include <cmath>
#include <cstring>
#include <set>

#include "lib/base/paths.h"
#include "lib/base/printable.h"
#include "lib/client/client.h"
#include "lib/client/facts.h"
#include "tools/omctl/cmd/commands.h"
#include "tools/omctl/output.h"

namespace omig::check {
namespace {

enum Status { kOk, kWarning, kCritical, kUnknown };
constexpr std::array kStatusNames{"OK", "WARNING", "CRITICAL", "UNKNOWN"};

// As is usual for plugins, a value raises an alarm when it is above a threshold.
struct Threshold {
  double warning, critical;

  Status judge(double value) const { return value > critical ? kCritical : value > warning ? kWarning : kOk; }
};

struct Options {
  std::string node;
  Threshold down{0, 0}, load{4, 16}, memory{90, 97};
  u32 timeout_s = 10;
  bool json = false;
};

struct Fault {
  Status status;
  std::string node, text;
  int rank = 0;  // Among faults of one status, a lower rank is named first.
};

struct Measurement {
  const char* label;
  double value;
  const char* unit = "";
  std::optional<Threshold> threshold;
  std::optional<double> maximum;
};

struct Report {
  std::string all_well;  // What is said if there is no fault.
  std::vector<Fault> faults;
  std::vector<Measurement> measurements;
};

// Returns the nodes that homed lists, and those that it only remembers as lost. Forgotten ones are left out.
std::vector<Json> expected_nodes(const Json& answer) {
  const Json forgotten = answer.value("forgotten", Json::array());
  std::vector<Json> nodes;
  for (const Json& node : answer.value("nodes", Json::array()))
    if (std::find(forgotten.begin(), forgotten.end(), text_field(node, "name")) == forgotten.end())
      nodes.push_back(node);
  for (const Json& lost : answer.value("lost", Json::array()))
    if (node_named(answer, text_field(lost, "name")) == nullptr) nodes.emplace_back(lost)["state"] = "down";
  return nodes;
}

// A peer from the map or the command line that has never answered is in no list of nodes.
void add_unreachable_peers(const Json& answer, Report& report) {
  std::set<std::string> known;
  for (const char* list : {"nodes", "lost"})
    for (const Json& node : answer.value(list, Json::array())) known.insert(text_field(node, "endpoint"));
  for (const Json& problem : answer.value("problems", Json::array())) {
    const std::string endpoint = text_field(problem, "endpoint");
    if (!known.contains(endpoint))
      report.faults.push_back(
          {kWarning, endpoint, fmt::format("{} cannot be reached ({})", endpoint, text_field(problem, "problem")), 1});
  }
}

Report judge(const std::vector<Json>& nodes, const Options& options) {
  Report report;
  std::vector<std::string> down;
  double worst_load = 0, worst_memory = 0, guests = 0;
  for (const Json& node : nodes) {
    const std::string name = text_field(node, "name"), state = text_field(node, "state");
    if (state == "down") {
      down.push_back(name);
      continue;
    }
    if (state != "up")
      report.faults.push_back({kWarning, name, name + (state == "unreachable" ? " is " : " has a ") + state, 1});
    const double load = field(node, "runnable", 0.0) / std::max(field(node, "cpus", 1.0), 0.001);
    const double total = field(node, "total_bytes", 0.0);
    const double memory = total > 0 ? 100 * (1 - field(node, "free_bytes", 0.0) / total) : 0;
    if (const Status status = options.memory.judge(memory); status != kOk)
      report.faults.push_back({status, name, fmt::format("{} uses {:.0f}% of its memory", name, memory), 2});
    if (const Status status = options.load.judge(load); status != kOk)
      report.faults.push_back({status, name, fmt::format("{} has a load of {:.1f} per CPU", name, load), 3});
    worst_load = std::max(worst_load, load);
    worst_memory = std::max(worst_memory, memory);
    guests += field(node, "guests", 0.0);
  }
  const auto all = static_cast<double>(nodes.size()), lost = static_cast<double>(down.size());
  for (const std::string& name : down) report.faults.push_back({options.down.judge(lost), name, name + " is down"});
  report.all_well = nodes.size() == 1 ? text_field(nodes.front(), "name") + " is up"
                                      : fmt::format("all {} nodes are up", nodes.size());
  report.measurements = {{"nodes_up", all - lost, "", std::nullopt, all},
                         {"nodes_down", lost, "", options.down, all},
                         {"load", std::round(worst_load * 100) / 100, "", options.load},
                         {"memory", std::round(worst_memory * 10) / 10, "%", options.memory, 100},
                         {"guests", guests}};
  return report;
}

Report single_fault(Status status, std::string node, std::string text) {
  return {.faults = {{status, std::move(node), std::move(text)}}};
}

Report examine(const Options& options) {
  utsname machine{};
  uname(&machine);
  const std::string host = machine.nodename, socket = default_state_dir() + "/homed.sock";
  int error = 0;
  std::optional<Client> client = Client::connect(&error);
  if (!client && error == ENOTCONN)
    return single_fault(kCritical, host,
                        fmt::format("homed is not running on {} (nobody listens at {})", host, socket));
  if (!client && error != ETIMEDOUT)
    return single_fault(kUnknown, host, fmt::format("cannot connect to homed at {}: {}", socket, std::strerror(error)));
  const auto answer = client ? client->ask({{"op", "nodes"}}, std::chrono::seconds(options.timeout_s)) : std::nullopt;
  if (!answer) return single_fault(kCritical, host, fmt::format("homed on {} does not answer", host));
  if (!field(*answer, "ok", false)) return single_fault(kUnknown, host, text_field(*answer, "reason"));
  const Json expected{{"nodes", expected_nodes(*answer)}};
  if (options.node.empty()) {
    Report report = judge(expected["nodes"], options);
    add_unreachable_peers(*answer, report);
    return report;
  }
  if (const Json* node = node_named(expected, options.node)) return judge(std::vector<Json>(1, *node), options);
  return single_fault(kUnknown, options.node, fmt::format("no node {} is known here (see omctl nodes)", options.node));
}

// A bar would begin the performance data, and Nagios takes a semicolon for a separator in its logs.
std::string as_plugin_text(const std::string& text) {
  constexpr size_t kMaxBytes = 300;
  std::string line = printable(text, kMaxBytes);
  std::ranges::replace_if(
      line, [](char c) { return c == '|' || c == ';' || c == '<' || c == '>'; }, '?');
  return line;
}

std::string summary_of(const Report& report) {
  constexpr size_t kMaxNamed = 5;
  if (report.faults.empty()) return as_plugin_text(report.all_well);
  std::string text;
  for (size_t i = 0; i < std::min(report.faults.size(), kMaxNamed); ++i)
    text += (i == 0 ? "" : ", ") + as_plugin_text(report.faults[i].text);
  if (report.faults.size() > kMaxNamed) text += fmt::format(", and {} more", report.faults.size() - kMaxNamed);
  return text;
}

int print_report(Report report, bool json) {
  std::ranges::stable_sort(report.faults, {}, [](const Fault& fault) { return std::pair(-fault.status, fault.rank); });
  const Status status = report.faults.empty() ? kOk : report.faults.front().status;
  Json object{{"status", static_cast<int>(status)},
              {"state", kStatusNames.at(status)},
              {"summary", summary_of(report)},
              {"faults", Json::array()},
              {"measurements", Json::object()}};
  for (const Fault& fault : report.faults)
    object["faults"].push_back({{"node", fault.node}, {"state", kStatusNames.at(fault.status)}, {"text", fault.text}});
  std::string data;
  for (const Measurement& each : report.measurements) {
    object["measurements"][each.label] = each.value;
    data += fmt::format(" {}={}{};{};0{}", each.label, each.value, each.unit,
                        each.threshold ? fmt::format("{};{}", each.threshold->warning, each.threshold->critical) : ";",
                        each.maximum ? fmt::format(";{}", *each.maximum) : "");
  }
  if (json)
    print_json(object);
  else
    fmt::print("OMIG {} - {}{}{}\n", kStatusNames.at(status), summary_of(report), data.empty() ? "" : " |", data);
  return status;
}

void add_threshold(CLI::App& app, const std::string& names, double& value, const char* unit, const std::string& help) {
  const auto check = [](const std::string& text) {
    char* end = nullptr;
    const double number = std::strtod(text.c_str(), &end);
    const bool is_valid = !text.empty() && *end == '\0' && number >= 0 && number <= 1e6;
    return is_valid ? "" : "needs a number from 0 to 1000000, not " + text;
  };
  app.add_option(names, value, fmt::format("{} (default {})", help, value))->type_name(unit)->check(check);
}

}  // namespace
}  // namespace omig::check

namespace omig {

int check_main(const cli::Words& words) {
  using check::add_threshold;
  CLI::App app{"the cluster's health in one line, as a plugin for Nagios and Icinga", "omctl check"};
  check::Options options;
  app.add_option("-H,--node", options.node, "check only this node: its name, number or address")->type_name("NODE");
  add_threshold(app, "--down-warning", options.down.warning, "N", "warn if more nodes are down");
  add_threshold(app, "--down-critical", options.down.critical, "N", "critical if more nodes are down");
  add_threshold(app, "-w,--load-warning", options.load.warning, "LOAD", "warn above so many threads per CPU");
  add_threshold(app, "-c,--load-critical", options.load.critical, "LOAD", "critical above so many threads per CPU");
  add_threshold(app, "--memory-warning", options.memory.warning, "PERCENT", "warn if a node uses more memory");
  add_threshold(app, "--memory-critical", options.memory.critical, "PERCENT", "critical if a node uses more memory");
  app.add_option("-t,--timeout", options.timeout_s, "how long to wait for homed (default 10)")
      ->type_name("SECONDS")
      ->check(cli::whole_number(1, 600));
  cli::json_flag(app, options.json);
  cli::example(app, "  omctl check\n  omctl check --down-critical 2 -w 2 -c 8\n  omctl check --node node3");
  const std::optional<int> end = cli::parse(app, words);
  if (!end) return check::print_report(check::examine(options), options.json);
  if (*end == 0) return 0;
  // To Nagios the usual 2 would mean that the cluster is in trouble, and it does not show stderr.
  return check::print_report(check::single_fault(check::kUnknown, "", "the command line is wrong (omctl check --help)"),
                             false);
}

}  // namespace omig
