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
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/commands.h"
#include "tools/omctl/output.h"
#include "tools/omctl/quantity.h"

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
  double blocked_warning = 0;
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

// These settings outlast restarts, so they are easily forgotten. Only this node's own entry has `stay` and `lstay`.
void add_blocked_nodes(const std::vector<Json>& nodes, const Options& options, Report& report) {
  std::vector<Fault> faults;
  for (const Json& node : nodes) {
    const NodeFacts facts = facts_of(node);
    const bool is_blocked = (facts.status & kStatusBlock) != 0 && !field(node, "owner_busy", false);
    const char* const state = is_blocked                    ? " is blocked (omctl resume"
                              : field(node, "quiet", false) ? " gets no guests (omctl set quiet off"
                              : field(node, "lstay", false) ? " keeps its programs (omctl resume"
                              : field(node, "stay", false)  ? " keeps its programs (omctl set stay off"
                                                            : nullptr;
    if (facts.up() && state != nullptr)
      faults.push_back({kWarning, facts.name, facts.name + state + (facts.self ? ")" : " there)"), 4});
  }
  if (static_cast<double>(faults.size()) > options.blocked_warning)
    report.faults.insert(report.faults.end(), faults.begin(), faults.end());
}

Report judge(const std::vector<Json>& nodes, const Options& options) {
  Report report;
  std::vector<Fault> down;
  double worst_load = 0, worst_memory = 0, guests = 0;
  for (const Json& node : nodes) {
    const std::string name = text_field(node, "name"), state = text_field(node, "state");
    if (state == "down") {
      const std::string refusal = text_field(node, "refusal");
      down.push_back({kOk, name, name + (refusal.empty() ? " is down" : " refuses this node: " + refusal)});
      continue;
    }
    if (state != "up")
      report.faults.push_back({kWarning, name, name + (state == "unreachable" ? " is " : " has a ") + state, 1});
    if (field(node, "address_lost", false))
      report.faults.push_back({kWarning, name,
                               fmt::format("{} has lost its address {} (restore it, or restart homed)", name,
                                           text_field(node, "endpoint"))});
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
  for (const Fault& each : down) report.faults.push_back({options.down.judge(lost), each.node, each.text});
  add_blocked_nodes(nodes, options, report);
  report.all_well = nodes.size() == 1 ? text_field(nodes.front(), "name") + " is up"
                                      : fmt::format("all {} nodes are up", nodes.size());
  report.measurements = {{"nodes_up", all - lost, "", std::nullopt, all},
                         {"nodes_down", lost, "", options.down, all},
                         {"load", std::round(worst_load * 100) / 100, "", options.load},
                         {"memory", std::round(worst_memory * 10) / 10, "%", options.memory, 100},
                         {"guests", guests}};
  return report;
}

Report judge_cluster(const Json& answer, const Options& options) {
  Report report = judge(expected_nodes(answer), options);
  add_unreachable_peers(answer, report);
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
  if (options.node.empty()) return judge_cluster(*answer, options);
  const Json expected{{"nodes", expected_nodes(*answer)}};
  if (const Json* node = node_named(expected, options.node)) return judge(std::vector<Json>(1, *node), options);
  return single_fault(kUnknown, options.node, fmt::format("no node {} is known here (see omctl nodes)", options.node));
}

// A bar would begin the performance data, and Nagios takes a semicolon for a separator in its logs.
std::string as_plugin_text(const std::string& text) {
  constexpr size_t kMaxBytes = 300;
  std::string line = printable(text, kMaxBytes);
  std::ranges::replace_if(line, [](char c) { return c == '|' || c == ';' || c == '<' || c == '>'; }, '?');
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

Json json_of(Report report) {
  std::ranges::stable_sort(report.faults, {}, [](const Fault& fault) { return std::pair(-fault.status, fault.rank); });
  const Status status = report.faults.empty() ? kOk : report.faults.front().status;
  Json object{{"status", static_cast<int>(status)},
              {"state", kStatusNames.at(status)},
              {"summary", summary_of(report)},
              {"faults", Json::array()},
              {"measurements", Json::object()}};
  for (const Fault& fault : report.faults)
    object["faults"].push_back({{"node", fault.node}, {"state", kStatusNames.at(fault.status)}, {"text", fault.text}});
  for (const Measurement& each : report.measurements) object["measurements"][each.label] = each.value;
  return object;
}

int print_report(const Report& report, bool json) {
  const auto limit = [](double value) { return std::isinf(value) ? "" : fmt::format("{}", value); };
  const Json object = json_of(report);
  std::string data;
  for (const Measurement& each : report.measurements)
    data += fmt::format(" {}={}{};{};0{}", each.label, each.value, each.unit,
                        each.threshold ? limit(each.threshold->warning) + ";" + limit(each.threshold->critical) : ";",
                        each.maximum ? fmt::format(";{}", *each.maximum) : "");
  if (json)
    print_json(object);
  else
    fmt::print("OMIG {} - {}{}{}\n", text_field(object, "state"), text_field(object, "summary"),
               data.empty() ? "" : " |", data);
  return field(object, "status", 0);
}

void add_threshold(CLI::App& app, const std::string& names, double& value, const std::string& unit,
                   const std::string& help) {
  const bool is_percent = unit == "PERCENT";
  const auto convert = [is_percent, unit](std::string& text) {
    const int most = is_percent ? 100 : 1'000'000;
    auto number = parse_quantity(text, unit == "N" ? Unit::none : Unit::percent);
    // A load of 100% is one thread for each CPU.
    if (number && !is_percent && !parse_quantity(text, Unit::none)) *number /= 100;
    if (!number || *number > most)
      return fmt::format("needs {} from 0 to {}, not {}", is_percent ? "a percentage" : "a number", most, text);
    text = fmt::format("{}", *number);
    return std::string();
  };
  app.add_option(names, value, fmt::format("{} (default {})", help, value))
      ->type_name(unit)
      ->transform(CLI::Validator(convert, ""));
}

// A default gives way to the threshold that the user has chosen. Returns the mistake if both were chosen and conflict.
std::string reconcile(const CLI::App& app, const std::string& prefix, Threshold& threshold) {
  const bool has_warning = app.count(prefix + "-warning") > 0, has_critical = app.count(prefix + "-critical") > 0;
  if (has_warning && !has_critical && threshold.critical <= threshold.warning) threshold.critical = HUGE_VAL;
  if (!has_warning) threshold.warning = std::min(threshold.warning, threshold.critical);
  if (threshold.warning <= threshold.critical) return "";
  return fmt::format("{0}-warning {1} is above {0}-critical {2}", prefix, threshold.warning, threshold.critical);
}

// To Nagios the usual status 2 would mean that the cluster is in trouble, and it does not show stderr.
int report_misuse(const std::string& mistake, bool json) {
  return print_report(single_fault(kUnknown, "", mistake + " (omctl check --help)"), json);
}

}  // namespace
}  // namespace omig::check

namespace omig {

Json cluster_health(const Json& nodes) { return check::json_of(check::judge_cluster(nodes, {})); }

int check_main(const cli::Words& words) {
  using check::add_threshold, check::reconcile;
  CLI::App app{"the cluster's health in one line, as a plugin for Nagios and Icinga", "omctl check"};
  check::Options options;
  app.add_option("-H,--node", options.node, "check only this node: its name, number or address")->type_name("NODE");
  add_threshold(app, "--down-warning", options.down.warning, "N", "warn if more nodes are down");
  add_threshold(app, "--down-critical", options.down.critical, "N", "critical if more nodes are down");
  add_threshold(app, "-w,--load-warning,--warning", options.load.warning, "LOAD", "warn above so many threads per CPU");
  add_threshold(app, "-c,--load-critical,--critical", options.load.critical, "LOAD",
                "critical above so many threads per CPU");
  add_threshold(app, "--memory-warning", options.memory.warning, "PERCENT", "warn if a node uses more memory");
  add_threshold(app, "--memory-critical", options.memory.critical, "PERCENT", "critical if a node uses more memory");
  add_threshold(app, "--blocked-warning", options.blocked_warning, "N", "warn if more nodes are blocked or drained");
  app.add_option("-t,--timeout", options.timeout_s, "how long to wait for homed (default 10)")
      ->type_name("SECONDS")
      ->transform(whole_quantity(Unit::seconds, 1, 600));
  cli::json_flag(app, options.json);
  cli::example(app, "  omctl check\n  omctl check --down-critical 2 -w 2 -c 8\n  omctl check --node node3");
  if (const auto end = cli::parse(app, words))
    return *end == 0 ? 0 : check::report_misuse("the command line is wrong", false);
  for (const std::string& mistake : {reconcile(app, "--down", options.down), reconcile(app, "--load", options.load),
                                     reconcile(app, "--memory", options.memory)})
    if (!mistake.empty()) return check::report_misuse(mistake, options.json);
  return check::print_report(check::examine(options), options.json);
}

}  // namespace omig
