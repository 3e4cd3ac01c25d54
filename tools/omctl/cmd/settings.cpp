// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/cmd/settings.h"

#include <fmt/format.h>

#include <algorithm>
#include <cmath>

#include "lib/client/facts.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/commands.h"
#include "tools/omctl/cmd/drain.h"

namespace omig {

namespace {

constexpr double kStandard = 10'000;  // openMosix' speed of a standard CPU, our 1

// The node that is meant: by number, name or address; empty: this one.
std::optional<Json> node_of(const std::string& which) {
  const auto answer = ask_homed({{"op", "nodes"}});
  if (!answer) return std::nullopt;
  if (!answer->value("ok", false)) {
    refused(*answer);
    return std::nullopt;
  }
  if (const Json* node = node_named(*answer, which)) return *node;
  say_reason(fmt::format("no node {} is known here (see omctl nodes)", which));
  return std::nullopt;
}

// What was asked about: a node, and whether the answer is wanted as JSON.
struct About {
  std::string node;
  bool json = false;
};

// Prints the answer in words, or as JSON with the node that it is about.
int say(const About& about, const Json& node, const std::string& text, Json values) {
  if (about.json) {
    values["id"] = node.value("id", 0);
    values["name"] = node.value("name", "");
  }
  if (about.json)
    print_json(values);
  else
    print_line("{}", text);
  return 0;
}

std::string of_total(u64 bytes, const NodeFacts& node) {
  return fmt::format("{} of {}", bytes >> 20, node.total_bytes >> 20);
}

struct Question {
  const char* name;
  const char* summary;
  std::string (*answer)(const NodeFacts& node);
  Json (*values)(const NodeFacts& node);
};

// What a node that is up says of itself, as far as it has been heard of here.
constexpr Question kQuestions[] = {
    {"getload", "load; 100 is one process that runs, per standard CPU",
     [](const NodeFacts& n) { return std::to_string(n.load); },
     [](const NodeFacts& n) {
       return Json{{"load", n.load}};
     }},
    {"getspeed", "speed of a CPU; 10000 is a standard one", [](const NodeFacts& n) { return std::to_string(n.speed); },
     [](const NodeFacts& n) {
       return Json{{"speed", n.speed}};
     }},
    {"getmem", "available and total memory, in MB", [](const NodeFacts& n) { return of_total(n.free_bytes, n); },
     [](const NodeFacts& n) {
       return Json{{"free_bytes", n.free_bytes}, {"total_bytes", n.total_bytes}};
     }},
    {"getfree", "unused and total memory, in MB", [](const NodeFacts& n) { return of_total(n.real_free_bytes, n); },
     [](const NodeFacts& n) {
       return Json{{"real_free_bytes", n.real_free_bytes}, {"total_bytes", n.total_bytes}};
     }},
    {"getutil", "how much of its CPUs is used, in percent",
     [](const NodeFacts& n) { return std::to_string(n.utilisation); },
     [](const NodeFacts& n) {
       return Json{{"utilisation", n.utilisation}};
     }},
};

int answer_question(const About& about, const Question& question) {
  const auto node = node_of(about.node);
  if (!node) return 1;
  const NodeFacts facts = facts_of(*node);
  if (facts.up()) return say(about, *node, question.answer(facts), question.values(facts));
  say_reason(fmt::format("node {} is {}", node->value("name", ""), node->value("state", "")));
  return 1;
}

int is_up(const About& about) {
  const auto node = node_of(about.node);
  const bool up = node && facts_of(*node).up();
  if (node) say(about, *node, up ? "yes" : "no", {{"up", up}});
  return up ? 0 : 1;
}

std::string status_of(const Json& node) {
  const NodeFacts facts = facts_of(node);
  if (!facts.up()) return node.value("state", "");
  return fmt::format("up{}{}, {} guests here, {} of its processes elsewhere",
                     (facts.status & kStatusQuiet) != 0 ? ", quiet" : "",
                     (facts.status & kStatusBlock) != 0 ? ", block" : "", facts.guests, facts.away);
}

int print_node_status(const About& about) {
  const auto node = node_of(about.node);
  if (!node) return 1;
  const NodeFacts facts = facts_of(*node);
  return say(about, *node, status_of(*node),
             {{"state", node->value("state", "")},
              {"quiet", (facts.status & kStatusQuiet) != 0},
              {"block", (facts.status & kStatusBlock) != 0},
              {"guests", facts.guests},
              {"away", facts.away}});
}

int who_is(const About& about) {
  const auto node = node_of(about.node);
  if (!node) return 1;
  const std::string name = node->value("name", ""), endpoint = node->value("endpoint", "");
  return say(about, *node, fmt::format("node {} is {} at {}", node->value("id", 0), name, endpoint),
             {{"endpoint", endpoint}});
}

int set_decay(double interval_s, u32 slow, u32 fast) {
  const auto answer = ask_homed({{"op", "decay"},
                                 {"interval_ms", static_cast<i64>(std::llround(interval_s * 1000))},
                                 {"slow", slow},
                                 {"fast", fast}});
  if (!answer) return 1;
  return answer->value("ok", false) ? 0 : refused(*answer);
}

int get_decay(bool json) {
  const auto answer = ask_homed({{"op", "decay"}});
  if (!answer) return 1;
  if (!answer->value("ok", false)) return refused(*answer);
  if (json)
    print_json(*answer);
  else
    print_line("{} {} {}", answer->value("interval_ms", 0) / 1000.0, answer->value("slow", 0),
               answer->value("fast", 0));
  return 0;
}

// What means nothing to omig says so, and fails: a script that counts on it must not go on.
int without_meaning(const std::string& what, const std::string& instead) {
  say_reason(what + " has no equivalent in omig: " + instead);
  return 1;
}

}  // namespace

int change_setting(const std::string& name, const Json& value) {
  const auto answer = ask_homed({{"op", "set"}, {name, value}});
  if (!answer) return 1;
  if (!answer->value("ok", false)) return refused(*answer);
  warn_unless_stored(*answer);
  return 0;
}

void warn_unless_stored(const Json& answer) {
  if (answer.contains("not_stored")) say_reason(text_field(answer, "not_stored") + "; a restart may undo this");
}

int mosctl_main(const cli::Words& words) {
  CLI::App app{"control and query a node with openMosix' commands", "mosctl"};
  app.require_subcommand(1);
  cli::example(app, "  mosctl expel\n  mosctl getload node3\n  mosctl setdecay 60 900 205");
  int status = 0;
  About about;
  const auto add = [&](const char* name, const std::string& summary, auto work) {
    CLI::App* command = app.add_subcommand(name, summary);
    command->callback([&status, work] { status = work(); });
    cli::example(*command, fmt::format("  mosctl {}", name));
    return command;
  };
  const auto about_node = [&](const char* name, const std::string& summary, auto work) {
    CLI::App* const command = add(name, summary, [&about, work] { return work(about); });
    command->add_option("NODE", about.node, "its number, name or address (default: this one)")->type_name("NODE");
    cli::json_flag(*command, about.json);
  };
  add("block", "no guest may come", [] { return change_setting("block", true); });
  add("noblock", "guests may come", [] { return change_setting("block", false); });
  add("stay", "no process leaves by itself", [] { return change_setting("stay", true); });
  add("nostay", "processes may leave", [] { return change_setting("stay", false); });
  add("lstay", "none of its own processes leaves by itself", [] { return change_setting("lstay", true); });
  add("nolstay", "its own processes may leave", [] { return change_setting("lstay", false); });
  add("quiet", "do not tell the others this node's load", [] { return change_setting("quiet", true); });
  add("noquiet", "tell the others this node's load", [] { return change_setting("quiet", false); });
  add("mfs", "serve the directories of the setting mfs_exports", [] { return change_setting("mfs", true); });
  add("nomfs", "serve none of them", [] { return change_setting("mfs", false); });
  add("bring", "bring this node's processes home and keep them here (lstay)",
      [] { return empty_node("bring", false); });
  add("expel", "send all guests home and accept no more (block)", [] { return empty_node("expel", false); });
  for (const Question& each : kQuestions)
    about_node(each.name, each.summary, [&each](const About& which) { return answer_question(which, each); });
  about_node("isup", "yes or no; exit status 0 or 1", is_up);
  about_node("getstatus", "whether it is up, and what it allows", print_node_status);
  about_node("whois", "number, name and address", who_is);
  u64 speed = 0;
  add("setspeed", "set the speed of this node's CPUs",
      [&speed] { return change_setting("speed", static_cast<double>(speed) / kStandard); })
      ->add_option("N", speed, "10000 is a standard CPU; 0: as measured")
      ->type_name("N")
      ->required()
      ->check(cli::whole_number(0, 1'000'000));
  double interval_s = 0;
  u32 slow = 0, fast = 0;
  CLI::App* decay = add("setdecay", "set how fast the statistics of processes decay",
                        [&] { return set_decay(interval_s, slow, fast); });
  decay->add_option("INTERVAL", interval_s, "seconds")->required()->check(CLI::Range(0.1, 3600.0));
  decay->add_option("SLOW", slow, "per mille kept each interval, usually")
      ->required()
      ->check(cli::whole_number(0, 1000));
  decay->add_option("FAST", fast, "the same for processes with fast decay")
      ->required()
      ->check(cli::whole_number(0, 1000));
  CLI::App* const asks_decay =
      add("getdecay", "interval in seconds, slow and fast per mille", [&about] { return get_decay(about.json); });
  cli::json_flag(*asks_decay, about.json);
  add("gettune", "openMosix' costs of its network: omig measures instead", [] {
    return without_meaning("gettune", "it measures the cost of calls and moves; omctl why --verbose shows the figures");
  });
  for (const char* name : {"getyard", "setyard"})
    add(name, "openMosix' unit of speeds: omig has its own", [name] {
      return without_meaning(name, "speeds are measured against one reference (mosctl getspeed, setspeed)");
    })->allow_extras();
  if (const auto end = cli::parse(app, words)) return *end;
  return status;
}

}  // namespace omig
