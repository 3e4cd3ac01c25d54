// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/log.h"

#include <fmt/chrono.h>
#include <fmt/format.h>

#include <algorithm>
#include <ctime>

#include "lib/base/fields.h"
#include "tools/omctl/client.h"

namespace omig {

namespace {

// For these causes homed's reason is a formula. For the others it is in words already.
std::string motive_of(const Json& move) {
  const std::string cause = move.value("cause", "");
  if (cause == "push") return "it should finish sooner there";
  if (cause == "start") return "more room there at its start";
  if (cause == "usher") return move.value("from", "") + " was short of memory";
  return move.value("reason", "");
}

// Returns the program's name without its directory and arguments.
std::string program_in(const Json& entry) {
  constexpr size_t kLongest = 24;
  const std::string command = text_field(entry, "command"), path = command.substr(0, command.find(' '));
  return printable(path.substr(path.rfind('/') + 1), kLongest);
}

std::string time_of_entry(const Json& entry) {
  return fmt::format("{:%Y-%m-%d %H:%M:%S}", fmt::localtime(std::time_t{field<i64>(entry, "at_ms", 0) / 1000}));
}

void print_event(const Json& event) {
  const std::string program = event.contains("command") ? " (" + program_in(event) + ")" : "";
  print_line("{} {}{}", time_of_entry(event), text_field(event, "text"), program);
}

// Returns the newest `most` entries of these lists, oldest first.
std::vector<Json> newest_entries(const Json& answer, const std::vector<const char*>& lists, size_t most) {
  std::vector<Json> entries;
  for (const char* list : lists)
    for (const Json& entry : answer.value(list, Json::array())) entries.push_back(entry);
  std::ranges::stable_sort(entries, {}, [](const Json& entry) { return field<u64>(entry, "seq", 0); });
  entries.erase(entries.begin(), entries.end() - static_cast<std::ptrdiff_t>(std::min(most, entries.size())));
  return entries;
}

}  // namespace

void print_move(const Json& move, bool verbose) {
  const std::string home = move.value("home", ""), from = move.value("from", "");
  const u32 times = move.value("times", 1u);
  const std::string result =
      move.value("ok", false)
          ? ": " + motive_of(move)
          : fmt::format(" failed{}: {}", times > 1 ? fmt::format(" {} times", times) : "", move.value("outcome", ""));
  print_line("{} {} ({}{}) {} -> {}{}", time_of_entry(move), program_in(move), move.value("pid", 0),
             home == from ? "" : " of " + home, from, move.value("to", ""), result);
  if (!verbose) return;
  const std::string pause =
      move.contains("freeze_ms") ? fmt::format("; frozen for {:.1f} ms", move.value("freeze_ms", 0.0)) : "";
  print_line("    command: {}", move.value("command", ""));
  print_line("    {}: {}{}", move.value("cause", ""), move.value("reason", ""), pause);
}

int log_main(const cli::Words& words) {
  CLI::App app{"list automatic moves, failed attempts, and lost nodes and programs", "omctl log"};
  bool json = false, follow = false, verbose = false, only_events = false;
  u32 most = 20;
  app.add_flag("--json", json, "print JSON, a line per move (omctl help json)");
  app.add_flag("--events", only_events, "show only lost programs, and nodes that are lost or back");
  app.add_flag("-f,--follow", follow, "keep printing new entries until interrupted");
  app.add_flag("-v,--verbose", verbose, "also show the command line and the figures of each move");
  app.add_option("-n", most, "show the newest N entries (default 20)")
      ->type_name("N")
      ->check(CLI::Range(0u, 1'000'000u));
  cli::example(app, "  omctl log -n 5\n  omctl log --follow");
  if (const auto end = cli::parse(app, words)) return *end;
  int error = 0;
  auto client = Client::connect(&error);
  if (!client) {
    say_no_homed(error);
    return 1;
  }
  std::vector<const char*> lists{only_events ? "events" : "moves"};
  // Scripts rely on each line of JSON being a move.
  if (!only_events && !json) lists.push_back("events");
  Json request{{"op", "log"}, {"n", most}};
  do {
    const auto answer = client->ask(request, 2 * kTellTimeout);  // it waits 20 s for news itself
    if (!answer) {
      say_no_answer(*client);
      return 1;
    }
    if (!answer->value("ok", false)) return refused(*answer);
    for (const Json& entry : newest_entries(*answer, lists, request.contains("n") ? most : SIZE_MAX)) {
      if (json) {
        print_json(entry);
      } else if (entry.contains("event")) {
        print_event(entry);
      } else {
        print_move(entry, verbose);
      }
    }
    std::fflush(stdout);
    request = {{"op", "log"}, {"after", answer->value("last", u64{0})}, {"wait", true}};
  } while (follow);
  return 0;
}

}  // namespace omig
