// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/commands.h"

#include <fmt/format.h>
#include <unistd.h>

#include "lib/base/fields.h"
#include "lib/client/facts.h"
#include "lib/cluster/job.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/log.h"
#include "tools/omctl/cmd/why_tables.h"

namespace omig {

namespace {

std::string seconds(u64 ms) { return fmt::format("{}:{:02}.{:01}", ms / 60'000, ms / 1000 % 60, ms / 100 % 10); }

void pid_argument(CLI::App& app, pid_t& pid) {
  constexpr pid_t kGreatest = 4'194'304;  // PID_MAX_LIMIT
  app.add_option("PID", pid, "a process")->required()->check(cli::whole_number(1, kGreatest));
}

cluster::Job job_of(const Json& answer) {
  return {.locked = answer.value("locked", false),
          .node = answer.value("locked_to", ""),
          .kind = cluster::job_kind_named(answer.value("kind", "")).value_or(cluster::JobKind::none),
          .decay = cluster::decay_kind_named(answer.value("decay", "")).value_or(cluster::DecayKind::slow)};
}

std::string size(u64 bytes) {
  if (bytes >= 10ull << 30) return fmt::format("{}G", bytes >> 30);
  if (bytes >= 10ull << 20) return fmt::format("{}M", bytes >> 20);
  return fmt::format("{}K", bytes >> 10);
}

}  // namespace

int migrate_main(const cli::Words& words) {
  CLI::App app{"move a process; waits until it is done", "omctl migrate"};
  pid_t pid = 0;
  std::string where;
  bool json = false;
  pid_argument(app, pid);
  app.add_option("WHERE", where, "a node's name or number, home, or balance")->required();
  cli::json_flag(app, json);
  cli::example(app,
               "  omctl migrate 4711 node2\n  omctl migrate 4711 home\n"
               "  omctl migrate 4711 home && gdb -p 4711   # a debugger sees a program only at home");
  if (const auto end = cli::parse(app, words)) return *end;
  const auto answer = ask_for_work({{"op", "migrate"}, {"pid", pid}, {"to", where}}, "migrate");
  if (!answer) return 1;
  if (json) print_json(*answer);
  if (!answer->value("ok", false)) return refused(*answer);
  return 0;
}

namespace {

// As ps marks those with locked pages: here, those that move only when asked to.
std::string locked_mark(const Json& process) { return process.value("locked", false) ? "L" : ""; }

// While a process is away, rss_bytes is only its deputy's.
std::string memory_of(const Json& process) {
  const char* const key = process.value("where", "") == "away" ? "guest_rss_bytes" : "rss_bytes";
  return process.contains(key) ? size(process.value(key, u64{0})) : "-";
}

size_t column_width(const Json& rows, const char* key, size_t least) {
  for (const Json& row : rows) least = std::max(least, text_field(row, key).size());
  return least;
}

void print_why(const Json& answer, bool verbose) {
  const pid_t pid = answer.value("pid", 0);
  if (answer.contains("summary"))
    print_line("{}", answer.value("summary", ""));
  else if (answer.value("can_move", false))  // A homed of the first release sends no summary.
    print_line("Process {} can move.", pid);
  else
    print_line("Process {} cannot move: {}.", pid, answer.value("reason", ""));
  if (answer.value("can_move", false) && answer.contains("last_refusal"))
    print_line("The last attempt to move it failed: {}.", answer.value("last_refusal", ""));
  if (answer.contains("came_home_for")) {
    const double ago = answer.value("came_home_ms_ago", 0.0) / 1000;
    const std::string when = ago > 0 ? fmt::format(" {:.1f} s ago", ago) : "";
    print_line("It came home by itself{}: {}.", when, answer.value("came_home_for", ""));
  }
  if (const std::string off = text_field(answer, "cache_off"); !off.empty())
    print_line("It waits for home at each file that it uses, because {}.", off);
  if (const u64 mib = field<u64>(answer, "direct_bytes", 0) >> 20; mib > 0)
    print_line("It has read {} MiB of shared files without going through home.", mib);
  if (const std::string off = text_field(answer, "direct_off"); !off.empty())
    print_line("It has read a large shared file through home, because {}.", off);
  if (const cluster::Job job = job_of(answer); job != cluster::Job())
    print_line("Its user has set: {}.", cluster::told(job));
  if (answer.contains("last_move")) print_move(answer.at("last_move"), false);
  if (verbose) print_why_tables(answer);
}

// If the visited node has not answered, only the deputy's state and load are known, and those would mislead.
bool knows_activity(const Json& process) {
  return process.value("where", "") != "away" || process.contains("deputy_state");
}

std::string state_and_load(const Json& process) {
  if (!knows_activity(process)) return fmt::format("{:<2} {:>5}", "?" + locked_mark(process), "-");
  return fmt::format("{:<2} {:>5.2f}", process.value("state", "") + locked_mark(process), process.value("demand", 0.0));
}

int print_users_processes(const Json& answer, bool json) {
  if (!answer.contains("elsewhere")) {
    say_reason("this homed is of an older release and cannot ask the other nodes; restart it");
    return 1;
  }
  Json rows = Json::array();
  for (const Json& process : answer.at("processes"))
    if (process.value("uid", uid_t{0}) == geteuid()) rows.emplace_back(process)["home"] = answer.at("node");
  for (const Json& process : answer.at("elsewhere")) rows.push_back(process);
  const auto incomplete = answer.value("incomplete", std::vector<std::string>());
  if (!incomplete.empty())
    say_reason(fmt::format("processes on {} may be missing (see omctl nodes)", fmt::join(incomplete, ", ")));
  if (json) {
    print_json({{"ok", true}, {"node", answer.at("node")}, {"processes", rows}, {"incomplete", incomplete}});
    return 0;
  }
  const size_t width = column_width(rows, "home", column_width(rows, "node", 10));
  print_line("{:>7} {:<{}} {:<{}} S   LOAD {:>9} {:>6} COMMAND", "PID", "HOME", width, "NODE", width, "CPU", "RSS");
  for (const Json& p : rows)
    print_line("{:>7} {:<{}} {:<{}} {} {:>9} {:>6} {}", p.value("pid", 0), p.value("home", ""), width,
               p.value("node", ""), width, state_and_load(p), seconds(p.value("cpu_ms", u64{0})), memory_of(p),
               p.value("command", ""));
  return 0;
}

}  // namespace

int ps_main(const cli::Words& words) {
  CLI::App app{"processes and where they are", "omctl ps"};
  bool json = false, all = false;
  app.add_flag("-a,--all", all, "list your processes in the whole cluster, whichever node is their home");
  cli::json_flag(app, json);
  cli::example(app, "  omctl ps\n  omctl ps --json | jq '.processes[] | select(.where == \"away\") | .pid'");
  if (const auto end = cli::parse(app, words)) return *end;
  const auto answer = ask_homed({{"op", "ps"}, {"all", all}});
  if (!answer) return 1;
  if (!answer->value("ok", false)) return refused(*answer);
  if (all) return print_users_processes(*answer, json);
  if (json) {
    print_json(*answer);
    return 0;
  }
  const std::string here = answer->value("node", "");
  size_t width = column_width(answer->at("processes"), "node", 10);
  print_line("{:>7} {:<{}} {:<2} {:>5} {:>9} {:>6} {:>5} {}", "PID", "NODE", width, "S", "LOAD", "CPU", "RSS", "MOVES",
             "COMMAND");
  for (const Json& p : answer->at("processes")) {
    print_line("{:>7} {:<{}} {} {:>9} {:>6} {:>5} {}", p.value("pid", 0), p.value("node", ""), width,
               state_and_load(p), seconds(p.value("cpu_ms", u64{0})), memory_of(p), p.value("moves", 0),
               p.value("command", ""));
  }
  const Json& guests = answer->at("guests");
  if (guests.empty()) return 0;
  width = column_width(guests, "home", 10);
  print_line("guests on {}:", here);
  print_line("{:>7} {:<{}}    {:>5} {:>9} {:>6}       {}", "PID", "HOME", width, "LOAD", "CPU", "RSS", "COMMAND");
  for (const Json& g : guests) {
    print_line("{:>7} {:<{}}  {:<1} {:>5.2f} {:>9} {:>6}       {}", g.value("pid", 0), g.value("home", ""), width,
               locked_mark(g), g.value("demand", 0.0), seconds(g.value("cpu_ms", u64{0})), memory_of(g),
               g.value("command", ""));
  }
  return 0;
}

int where_main(const cli::Words& words) {
  CLI::App app{"the node a process is on", "omctl where"};
  pid_t pid = 0;
  bool json = false;
  pid_argument(app, pid);
  cli::json_flag(app, json);
  cli::example(app, "  omctl where 4711");
  if (const auto end = cli::parse(app, words)) return *end;
  const auto answer = ask_homed({{"op", "where"}, {"pid", pid}});
  if (!answer) return 1;
  if (json) print_json(*answer);
  if (!answer->value("ok", false)) return refused(*answer);
  if (!json) print_line("{}", answer->value("node", ""));
  return 0;
}

int why_main(const cli::Words& words) {
  CLI::App app{"why a process stays where it is, or cannot move", "omctl why"};
  pid_t pid = 0;
  bool json = false, verbose = false;
  pid_argument(app, pid);
  app.add_flag("-v,--verbose", verbose, "also show the figures behind the decision");
  cli::json_flag(app, json);
  cli::example(app, "  omctl why 4711");
  if (const auto end = cli::parse(app, words)) return *end;
  const auto answer = ask_homed({{"op", "why"}, {"pid", pid}});
  if (!answer) return 1;
  if (json) print_json(*answer);
  if (!answer->value("ok", false)) return refused(*answer);
  if (!json) print_why(*answer, verbose);
  return 0;
}

int nodes_main(const cli::Words& words) {
  CLI::App app{"the cluster as seen from here", "omctl nodes"};
  bool json = false;
  std::string forgotten;
  app.add_option("--forget", forgotten, "stop reporting a lost node that will not come back")->type_name("NODE");
  cli::json_flag(app, json);
  cli::example(app, "  omctl nodes\n  omctl nodes --json | jq '.nodes[] | select(.state != \"up\") | .name'");
  if (const auto end = cli::parse(app, words)) return *end;
  if (!forgotten.empty()) {
    const auto answer = ask_homed({{"op", "forget"}, {"node", forgotten}});
    if (!answer) return 1;
    if (!answer->value("ok", false)) return refused(*answer);
  }
  return nodes_command(json);
}

namespace {

std::string state_of(const Json& node) {
  const NodeFacts facts = facts_of(node);
  if (!facts.up()) return node.value("state", "");
  return (facts.status & kStatusQuiet) != 0 ? "quiet" : (facts.status & kStatusBlock) != 0 ? "block" : "up";
}

}  // namespace

int nodes_command(bool json) {
  const auto answer = ask_homed({{"op", "nodes"}});
  if (!answer) return 1;
  if (!answer->value("ok", false)) return refused(*answer);
  if (json) {
    print_json(*answer);
    return 0;
  }
  const Json lost = answer->value("lost", Json::array());
  const size_t name_width = column_width(answer->at("nodes"), "name", column_width(lost, "name", 12));
  const size_t state_width = column_width(answer->at("nodes"), "state", 6);
  print_line("{:>5} {:<{}} {:<21} {:<{}} {:>6} {:>6} {:>6} {:>7} {:>7} {:>6} {:>5} {:>8}", "ID", "NAME", name_width,
             "ADDRESS", "STATE", state_width, "CPUS", "SPEED", "LOAD", "FREE", "TOTAL", "GUESTS", "AWAY", "RTT/MS");
  for (const Json& n : answer->at("nodes")) {
    const std::string rtt = n.contains("rtt_ms") ? fmt::format("{:.2f}", n.value("rtt_ms", 0.0)) : "-";
    print_line("{:>5} {:<{}} {:<21} {:<{}} {:>6.2f} {:>6.2f} {:>6.2f} {:>7} {:>7} {:>6} {:>5} {:>8}", n.value("id", 0),
               n.value("name", ""), name_width, n.value("endpoint", ""), state_of(n), state_width, n.value("cpus", 0.0),
               n.value("speed", 0.0), n.value("runnable", 0.0) + n.value("reserved", 0.0),
               size(n.value("free_bytes", u64{0})), size(n.value("total_bytes", u64{0})), n.value("guests", 0),
               n.value("away", 0), rtt);
  }
  for (const Json& n : lost)
    if (node_named(*answer, n.value("name", "")) == nullptr)
      print_line("{:>5} {:<{}} {:<21} down", n.value("id", 0), n.value("name", ""), name_width,
                 n.value("endpoint", ""));
  for (const Json& p : answer->at("problems"))
    print_line("      {}: {}", p.value("endpoint", ""), p.value("problem", ""));
  return 0;
}

}  // namespace omig
