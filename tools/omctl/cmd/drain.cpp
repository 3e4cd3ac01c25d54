// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/drain.h"

#include <poll.h>
#include <unistd.h>

#include "lib/os/pidfd.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/settings.h"
#include "tools/omctl/cmd/status.h"
#include "tools/omctl/progress.h"
#include "tools/omctl/quantity.h"

namespace omig {
namespace {

std::string until_resumed(const Json& answer) {
  const std::string wrong = text_field(answer, "not_stored");
  return (wrong.empty() ? "also after a restart" : "until homed ends (" + wrong + ")") + "; to undo: omctl resume";
}

void add_options(CLI::App& app, ExpelOptions& options) {
  app.add_flag("--include-stopped", options.includes_stopped, "continue stopped guests until they are home");
  app.add_option("--kill-after", options.kill_after_s, "kill the guests that are still here after this time")
      ->type_name("SECONDS")
      ->transform(whole_quantity(Unit::seconds, 0, 600));
}

std::optional<Json> ask_to_empty(const std::string& op, const ExpelOptions& options = {}) {
  Json request{{"op", op}};
  if (options.kill_after_s) request["kill_after_s"] = *options.kill_after_s;
  if (options.includes_stopped) request["include_stopped"] = true;
  return ask_for_work(request, op.c_str());
}

void print_killed(const Json& answer) {
  for (const Json& guest : answer.value("ended", Json::array()))
    print_line("process {} of {} was killed", field(guest, "pid", 0), text_field(guest, "home"));
}

// Returns homed's answer if it has changed both settings.
std::optional<Json> set_drained(bool is_drained, bool json) {
  auto answer = ask_homed({{"op", "set"}, {"block", is_drained}, {"lstay", is_drained}});
  if (!answer || field(*answer, "ok", false)) return answer;
  if (json) print_json(*answer);
  refused(*answer);
  return std::nullopt;
}

}  // namespace

int empty_node(const std::string& op, bool json, const ExpelOptions& options) {
  const auto answer = ask_to_empty(op, options);
  if (!answer) return 1;
  const int status = field(*answer, "ok", false) ? 0 : refused(*answer);
  if (json) print_json(*answer);
  // An answer with a count comes after the setting was stored, even if some process could not be moved.
  if (json || (status != 0 && !answer->contains("moved"))) return status;
  if (status == 0) print_line("{} {} home", field(*answer, "moved", 0), op == "bring" ? "brought" : "sent");
  print_killed(*answer);
  print_error_line("{}, {}",
                   op == "bring" ? "lstay is on: no program leaves by itself" : "block is on: no guest may come",
                   until_resumed(*answer));
  return status;
}

int bring_main(const cli::Words& words) {
  CLI::App app{"bring all of this node's processes home and keep them here; returns when it is done", "omctl bring"};
  bool json = false;
  cli::json_flag(app, json);
  cli::example(app, "  omctl bring\n  omctl resume    # they may leave again");
  if (const auto end = cli::parse(app, words)) return *end;
  return empty_node("bring", json);
}

int expel_main(const cli::Words& words) {
  CLI::App app{"send all guests home and let none in; returns when it is done", "omctl expel"};
  bool json = false;
  ExpelOptions options;
  add_options(app, options);
  cli::json_flag(app, json);
  cli::example(app, "  omctl expel\n  omctl expel --kill-after 60\n  omctl resume    # guests may come again");
  if (const auto end = cli::parse(app, words)) return *end;
  return empty_node("expel", json, options);
}

int drain_main(const cli::Words& words) {
  CLI::App app{"take this node out of service: guests go, and its own processes come home", "omctl drain"};
  bool json = false;
  ExpelOptions options;
  add_options(app, options);
  cli::json_flag(app, json);
  cli::example(app, "  omctl drain\n  omctl resume    # back in service");
  if (const auto end = cli::parse(app, words)) return *end;
  const auto closed = set_drained(true, json);
  if (!closed) return 1;
  // This is said first, because it holds even if the rest fails or is interrupted.
  if (!json)
    print_error_line("block and lstay are on: no guest comes and no program leaves, {}", until_resumed(*closed));
  // The guests go first, to make room for the processes that come home.
  const auto sent = ask_to_empty("expel", options);
  const auto brought = sent ? ask_to_empty("bring") : std::nullopt;
  if (!sent || !brought) return 1;
  Json whole{{"ok", true},
             {"sent", field(*sent, "moved", 0)},
             {"brought", field(*brought, "moved", 0)},
             {"ended", sent->value("ended", Json::array())},
             {"failed", Json::array()}};
  for (const Json* part : {&*sent, &*brought}) {
    for (const Json& process : part->value("failed", Json::array())) whole["failed"].push_back(process);
    if (!field(*part, "ok", false)) whole.update({{"ok", false}, {"reason", text_field(*part, "reason")}});
  }
  if (json) {
    print_json(whole);
  } else {
    print_line("{} brought home, {} sent home", field(whole, "brought", 0), field(whole, "sent", 0));
    print_killed(whole);
  }
  return field(whole, "ok", false) ? 0 : refused(whole);
}

int resume_main(const cli::Words& words) {
  CLI::App app{"put this node back in service after drain, expel or bring", "omctl resume"};
  bool json = false;
  cli::json_flag(app, json);
  cli::example(app, "  omctl resume");
  if (const auto end = cli::parse(app, words)) return *end;
  const auto answer = set_drained(false, json);
  if (!answer) return 1;
  if (json)
    print_json(*answer);
  else
    print_line("block and lstay are off; {} {}", text_field(*answer, "node"), describe_service(answer->at("settings")));
  warn_unless_stored(*answer);
  return 0;
}

int stop_main(const cli::Words& words) {
  CLI::App app{"empty this node and end its homed, without losing a program", "omctl stop"};
  bool json = false, clear_cache = false;
  app.add_flag("--clear-cache", clear_cache, "also remove the files that were cached here for guests");
  cli::json_flag(app, json);
  cli::example(app, "  omctl stop && poweroff");
  if (const auto end = cli::parse(app, words)) return *end;
  int error = 0;
  auto client = Client::connect(&error);
  if (!client) {
    say_no_homed(error);
    return 1;
  }
  const pid_t pid = homed_process(*client).pid;
  const Fd homed = pidfd_of(pid);
  const Json request{{"op", "stop"}, {"clear_cache", clear_cache}, {"progress", true}};
  auto answer = client->send(request) ? receive_with_progress(*client, request, "stop") : std::nullopt;
  if (!answer) {
    say_no_answer(*client);
    return 1;
  }
  if (text_field(*answer, "code") == "unknown")
    (*answer)["reason"] =
        fmt::format("this homed is of an older release; run: omctl drain && omctl resume && kill {}", pid);
  // The next command may start a new homed, which needs the lock and the port.
  pollfd ended{homed ? homed.get() : client->fd(), POLLIN, 0};
  if (field(*answer, "ok", false) && poll(&ended, 1, static_cast<int>(kTellTimeout.count())) != 1)
    answer = Json{{"ok", false}, {"reason", "the node is empty, but homed has not ended; see its homed.log"}};
  if (json) print_json(*answer);
  if (!field(*answer, "ok", false)) return refused(*answer);
  if (answer->contains("cache_error"))
    say_reason("cannot remove all of stores/: " + text_field(*answer, "cache_error"));
  if (!json)
    print_line("{} brought home, {} sent home; homed has ended, and {} is down until it is started again",
               field(*answer, "brought", 0), field(*answer, "sent", 0), text_field(*answer, "node"));
  return 0;
}

}  // namespace omig
