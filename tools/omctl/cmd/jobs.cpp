// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/jobs.h"

#include <fmt/chrono.h>

#include <algorithm>
#include <cstring>
#include <map>

#include "lib/base/fields.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/proxy_parent.h"
#include "tools/omctl/user_name.h"

namespace omig {
namespace {

std::string time_span(const Json& item, const char* key) {
  const u64 ms = field<u64>(item, key, 0);
  if (ms < 100'000) return fmt::format("{:.{}f} s", static_cast<double>(ms) / 1000, ms < 10'000 ? 2 : 1);
  return fmt::format("{}:{:02}:{:02}", ms / 3'600'000, ms / 60'000 % 60, ms / 1000 % 60);
}

std::string cpu_by_node(const Json& item) {
  constexpr size_t kMostNamed = 8;
  const Json nodes = item.value("nodes", Json::array());
  std::vector<std::string> parts;
  for (const Json& node : nodes)
    if (parts.size() < kMostNamed) parts.push_back(text_field(node, "node") + " " + time_span(node, "cpu_ms"));
  if (nodes.size() > kMostNamed) parts.push_back(fmt::format("and {} more", nodes.size() - kMostNamed));
  return fmt::format("{}", fmt::join(parts, ", "));
}

std::string share_away(const Json& item, const std::string& home) {
  double away_ms = 0;
  for (const Json& node : item.value("nodes", Json::array()))
    if (text_field(node, "node") != home) away_ms += field(node, "cpu_ms", 0.0);
  return fmt::format("{:.0f}%", 100 * away_ms / std::max(1.0, field(item, "cpu_ms", 0.0)));
}

std::string time_summary(const Json& job) {
  return fmt::format("{} elapsed, {} of CPU time, {:.2f} CPUs", time_span(job, "elapsed_ms"), time_span(job, "cpu_ms"),
                     field(job, "cpus", 0.0));
}

std::vector<std::string> account_lines(const Json& job) {
  const u64 moves = field<u64>(job, "moves", 0);
  std::vector<std::string> lines{fmt::format("{}, {} move{}", time_summary(job), moves, moves == 1 ? "" : "s")};
  if (const std::string nodes = cpu_by_node(job); !nodes.empty()) lines.push_back("CPU time by node: " + nodes);
  if (const std::string cause = text_field(job, "held_back"); job.contains("held_back"))
    lines.push_back(cause.empty() ? "nothing was seen to hold it back" : "held back: " + cause);
  if (field(job, "partial", false)) lines.emplace_back("it is older than homed, so time on other nodes may be missing");
  if (const u64 left = field<u64>(job, "processes", 0); left != 0)
    lines.push_back(
        fmt::format("job {} still has {} process{}", field<u64>(job, "id", 0), left, left == 1 ? "" : "es"));
  return lines;
}

void print_job_account(const Json& job) {
  print_line("job {} of {}, started {:%Y-%m-%d %H:%M:%S} as process {}: {}", field<u64>(job, "id", 0),
             text_field(job, "user"), fmt::localtime(std::time_t{field<i64>(job, "began_ms", 0) / 1000}),
             field(job, "pid", 0), text_field(job, "command"));
  for (const std::string& line : account_lines(job)) print_line("  {}", line);
}

void print_job_tables(const Json& answer, bool verbose) {
  constexpr size_t kCommandWidth = 60;
  constexpr std::string_view kJobRow = "{:>5} {:<{}} {:<7} {:>9} {:>9} {:>6} {:>4} {:>5} {}";
  constexpr std::string_view kUserRow = "{:<{}} {:>5} {:>9} {:>4} {}";
  const Json users = answer.value("users", Json::array());
  if (users.empty()) return print_line("No job has run since homed started. Start one with: omctl run -- COMMAND");
  const std::string home = text_field(answer, "node");
  size_t width = 8;
  for (const Json& user : users) width = std::max(width, text_field(user, "user").size());
  if (!verbose)
    print_line(kJobRow, "JOB", "USER", width, "STATE", "ELAPSED", "CPU", "CPUS", "AWAY", "MOVES", "COMMAND");
  for (const Json& job : answer.value("jobs", Json::array())) {
    if (verbose)
      print_job_account(job);
    else
      print_line(kJobRow, field<u64>(job, "id", 0), text_field(job, "user"), width, text_field(job, "state"),
                 time_span(job, "elapsed_ms"), time_span(job, "cpu_ms"), fmt::format("{:.2f}", field(job, "cpus", 0.0)),
                 share_away(job, home), field<u64>(job, "moves", 0),
                 printable(text_field(job, "command"), kCommandWidth));
  }
  fmt::print("\n");
  print_line(kUserRow, "USER", width, "JOBS", "CPU", "AWAY", "BY NODE");
  for (const Json& user : users)
    print_line(kUserRow, text_field(user, "user"), width, field<u64>(user, "jobs", 0), time_span(user, "cpu_ms"),
               share_away(user, home), cpu_by_node(user));
}

// Returns an empty string if all visited nodes have answered.
std::string warning_of_silent_nodes(const Json& answer) {
  const auto nodes = answer.value("incomplete", std::vector<std::string>());
  if (nodes.empty()) return "";
  return fmt::format("recent CPU time on {} may be missing (see omctl nodes)", fmt::join(nodes, ", "));
}

// A command that executes `omctl run` in place, as a shell does with its last command, goes on as another job.
std::vector<std::string> accounts_of_command(const Json& answer) {
  std::vector<std::string> lines;
  for (const Json& job : answer.at("jobs")) {
    const std::string indent = lines.empty() ? "" : "  ";
    if (!lines.empty())
      lines.push_back(fmt::format("it went on as job {}, which is counted separately:", field<u64>(job, "id", 0)));
    for (const std::string& line : account_lines(job)) lines.push_back(indent + line);
  }
  if (const std::string warning = warning_of_silent_nodes(answer); !warning.empty()) lines.push_back(warning);
  return lines;
}

// The child is still a zombie, from which homed reads the final figures.
std::vector<std::string> final_account(pid_t child, milliseconds elapsed, const rusage& usage) {
  constexpr milliseconds kTimeout{10'000};
  constexpr milliseconds kGrace{500};  // A signal that is sent twice, as by timeout(1), should not cost the account.
  int error = 0;
  auto client = Client::connect(&error);
  const bool has_asked = client && client->send({{"op", "jobs"}, {"pid", child}, {"every", true}});
  const bool is_interrupted = has_asked && !ProxyParent::await_input(client->fd(), kTimeout);
  const auto answer = has_asked ? client->receive(kGrace) : std::nullopt;
  if (answer && !answer->value("jobs", Json()).empty()) return accounts_of_command(*answer);
  const std::string reason = !client          ? why_no_homed(error)
                             : is_interrupted ? "a signal ended the wait for homed"
                                              : "homed gave no account of the job";
  const i64 cpu_ms =
      (usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * 1000 + (usage.ru_utime.tv_usec + usage.ru_stime.tv_usec) / 1000;
  const double cpus = static_cast<double>(cpu_ms) / std::max(1.0, static_cast<double>(elapsed.count()));
  return {time_summary({{"elapsed_ms", elapsed.count()}, {"cpu_ms", cpu_ms}, {"cpus", cpus}}),
          fmt::format("this counts only the time at home, because {} (see omctl status)", reason)};
}

}  // namespace

void add_user_names(Json& answer) {
  if (!answer.contains("jobs") || !answer.contains("users")) return;
  std::map<uid_t, std::string> names;
  for (Json& user : answer["users"]) {
    const auto uid = field<uid_t>(user, "uid", 0);
    user["user"] = names[uid] = user_name(uid);
  }
  for (Json& job : answer["jobs"]) job["user"] = names[field<uid_t>(job, "uid", 0)];
}

int jobs_main(const cli::Words& words) {
  CLI::App app{"list running and recent jobs, and their CPU time by node and by user", "omctl jobs"};
  bool json = false, verbose = false;
  u32 id = 0, most = 20;
  app.add_option("JOB", id, "show the account of the job with this number")->check(cli::whole_number(1, INT32_MAX));
  app.add_flag("-v,--verbose", verbose, "show the account of each job, and what has held it back");
  app.add_option("-n", most, "show the N jobs that have ended last (default 20)")
      ->type_name("N")
      ->check(cli::whole_number(0, 1'000'000));
  cli::json_flag(app, json);
  cli::example(app, "  omctl jobs\n  omctl jobs -v -n 3");
  if (const auto end = cli::parse(app, words)) return *end;
  Json request{{"op", "jobs"}, {"n", most}};
  if (id != 0) request["id"] = id;
  auto answer = ask_homed(request);
  if (!answer) return 1;
  add_user_names(*answer);
  if (text_field(*answer, "code") == "unknown")
    (*answer)["reason"] = "the running homed is of a release that keeps no jobs; restart it";
  if (json) print_json(*answer);
  if (!field(*answer, "ok", false)) return refused(*answer);
  if (const std::string warning = warning_of_silent_nodes(*answer); !warning.empty()) say_reason(warning);
  if (json) return 0;
  if (id == 0)
    print_job_tables(*answer, verbose);
  else
    for (const Json& job : answer->value("jobs", Json::array())) print_job_account(job);
  return 0;
}

int launch_with_stats(const Launch& options, const cli::Words& command) {
  const auto began = std::chrono::steady_clock::now();
  ProxyParent parent;
  const pid_t child = parent.fork_child();
  if (child == 0) {
    Launch proxied = options;
    proxied.has_proxy = true;
    return launch(proxied, command);
  }
  if (child < 0) {
    say_reason(fmt::format("cannot start {}: {}; try it without --stats", command[0], std::strerror(errno)));
    return kNotLaunched;
  }
  const rusage usage = parent.await_exit();
  const auto elapsed = std::chrono::duration_cast<milliseconds>(std::chrono::steady_clock::now() - began);
  std::string text;
  for (const std::string& line : final_account(child, elapsed, usage)) text += "omig: " + printable(line) + "\n";
  static_cast<void>(std::fputs(text.c_str(), stderr));  // A full or closed stderr must not change the exit status.
  return parent.end_like_child();
}

}  // namespace omig
