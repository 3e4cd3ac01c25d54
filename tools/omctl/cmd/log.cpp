// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/log.h"

#include <fmt/chrono.h>
#include <fmt/format.h>

#include <ctime>

#include "tools/omctl/client.h"

namespace omig {

namespace {

// For these causes homed's reason is a formula. For the others it is in words already.
std::string motive_of(const Json& move) {
  const std::string cause = move.value("cause", "");
  if (cause == "push") return "it should finish sooner there";
  if (cause == "start") return "there was more room there when it started";
  if (cause == "usher") return move.value("from", "") + " was short of memory";
  return move.value("reason", "");
}

}  // namespace

void print_move(const Json& move, bool verbose) {
  const i64 at_ms = move.value("at_ms", i64{0});
  const std::string way = fmt::format("from {} to {}", move.value("from", ""), move.value("to", ""));
  const u32 times = move.value("times", 1u);
  const std::string event =
      move.value("ok", false)
          ? fmt::format("moved {}: {}", way, motive_of(move))
          : fmt::format("did not move {}{}: {}", way, times > 1 ? fmt::format(" in {} attempts", times) : "",
                        move.value("outcome", ""));
  print_line("{:%Y-%m-%d %H:%M:%S}.{:03} Process {} of {} ({}) {}.",
             fmt::localtime(static_cast<std::time_t>(at_ms / 1000)), at_ms % 1000, move.value("pid", 0),
             move.value("home", ""), move.value("command", ""), event);
  if (!verbose) return;
  const std::string pause =
      move.contains("freeze_ms") ? fmt::format("; frozen for {:.1f} ms", move.value("freeze_ms", 0.0)) : "";
  print_line("    {}: {}{}", move.value("cause", ""), move.value("reason", ""), pause);
}

int log_main(const cli::Words& words) {
  CLI::App app{"list the automatic moves and failed attempts, with their reasons", "omctl log"};
  bool json = false, follow = false, verbose = false;
  u32 most = 20;
  app.add_flag("--json", json, "print JSON, a line per move (docs/reference/json.md)");
  app.add_flag("-f,--follow", follow, "keep printing new moves until interrupted");
  app.add_flag("-v,--verbose", verbose, "also show the figures behind each decision");
  app.add_option("-n", most, "show the newest N moves (default 20)")->type_name("N")->check(CLI::Range(0u, 1'000'000u));
  cli::example(app, "  omctl log -n 5\n  omctl log --follow");
  if (const auto end = cli::parse(app, words)) return *end;
  int error = 0;
  auto client = Client::connect(&error);
  if (!client) {
    say_no_homed(error);
    return 1;
  }
  Json request{{"op", "log"}, {"n", most}};
  do {
    const auto answer = client->ask(request, 2 * kTellTimeout);  // it waits 20 s for news itself
    if (!answer) {
      say_no_answer(*client);
      return 1;
    }
    if (!answer->value("ok", false)) return refused(*answer);
    for (const Json& move : answer->at("moves")) {
      if (json) {
        print_json(move);
      } else {
        print_move(move, verbose);
      }
    }
    std::fflush(stdout);
    request = {{"op", "log"}, {"after", answer->value("last", u64{0})}, {"wait", true}};
  } while (follow);
  return 0;
}

}  // namespace omig
