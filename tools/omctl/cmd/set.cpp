// SPDX-License-Identifier: Apache-2.0
// `omctl set`, on this node or on others, and `omctl notify`, which tries two of the settings.
#include <fmt/format.h>

#include <filesystem>

#include "lib/base/shell_word.h"
#include "lib/client/facts.h"
#include "lib/os/mounts.h"
#include "lib/os/proc.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/setting_value.h"
#include "tools/omctl/cmd/settings.h"

namespace omig {
namespace {

struct SetOptions {
  std::string name, text, node;
  bool all = false, json = false;
};

Json invalid_name(const std::string& reason) { return {{"ok", false}, {"reason", reason}, {"code", "invalid"}}; }

int refuse_setting(const Json& answer, bool json) {
  if (json) print_json(answer);
  return refused(answer);
}

void print_setting(const std::string& name, const Json& value) {
  if (name != "decay") return print_line("{:<15} {}", name, setting_text(name, value));
  print_line("{:<15} every {} s, slow keeps {}, fast {} of 1000", name, field(value, "interval", 0) / 1000.0,
             field(value, "slow", 0), field(value, "fast", 0));
}

// `node` is empty for this one. A command or a URL may hold a token, so it is not repeated.
std::string describe_change(const std::string& name, const Json& before, const Json& after, const std::string& node) {
  const std::string text = setting_text(name, after);
  if (name.starts_with("notify_")) return name + (text == "off" ? " is now off" : " is set; to try it: omctl notify");
  if (before == after) return fmt::format("{} was {} already", name, text);
  return fmt::format("{} is now {}; to undo: omctl set {}{} {}", name, text,
                     node.empty() ? "" : "--node " + shell_word(node) + " ", name,
                     shell_word(setting_text(name, before)));
}

// They are not refused, because an automounter may mount them later.
void warn_unless_mounted(std::string_view points) {
  for (const std::string_view point : split_at(points, ':'))
    if (!point.empty() && devices_mounted_at(point).empty())
      print_error_line("omctl set: {} has no effect until a file system is mounted at that very path (see findmnt)",
                       point);
}

// They are not refused either, because a disk may be mounted later.
void warn_unless_directories(std::string_view paths) {
  std::error_code error;
  for (const std::string_view path : split_at(paths, ':'))
    if (!path.empty() && !std::filesystem::is_directory(path, error) && error != std::errc::permission_denied)
      print_error_line("omctl set: {} is no directory on this node, so it has no effect until it is one", path);
}

int set_here(const SetOptions& options, const Json& before, const Json& value) {
  const auto answer = ask_homed({{"op", "set"}, {options.name, value}});
  if (!answer) return 1;
  if (!field(*answer, "ok", false)) return refuse_setting(*answer, options.json);
  if (options.json)
    print_json(*answer);
  else
    print_error_line("{}", describe_change(options.name, before, value, ""));
  if (!options.json) warn_unless_stored(*answer);
  if (options.name == "quota_free") warn_unless_mounted(value.get<std::string>());
  if (options.name == "mfs_exports" || options.name == "dfsa") warn_unless_directories(value.get<std::string>());
  return 0;
}

// Returns the node's entry for --json, or nothing if this node's homed does not answer.
std::optional<Json> set_on_node(const NodeFacts& node, const std::string& name, const Json& here, const Json& value) {
  if (!node.up()) return Json{{"name", node.name}, {"ok", false}, {"reason", "it is not up; repeat this when it is"}};
  const auto answer = ask_homed(node.self ? Json{{"op", "set"}, {name, value}}
                                          : Json{{"op", "administer"},
                                                 {"action", "set"},
                                                 {"node", std::to_string(node.id)},
                                                 {"settings", {{name, value}}}});
  if (!answer) return std::nullopt;
  if (!field(*answer, "ok", false))
    return Json{{"name", node.name}, {"ok", false}, {"reason", text_field(*answer, "reason")}};
  const Json previous = answer->value("previous", Json());
  return Json{{"name", node.name}, {"ok", true}, {"previous", previous.contains(name) ? previous[name] : here}};
}

int set_on_nodes(const SetOptions& options, const Json& here, const Json& value) {
  auto known = ask_homed({{"op", "nodes"}});
  if (!known) return 1;
  if (!field(*known, "ok", false)) return refuse_setting(*known, options.json);
  // A lost node misses the change too, and the user should hear of that.
  (*known)["nodes"] = expected_nodes(*known);
  const Json* const chosen = node_named(*known, options.node);
  if (chosen == nullptr)
    return refuse_setting(invalid_name(fmt::format("no node {} is known here (see omctl nodes)", options.node)),
                          options.json);
  Json results = Json::array();
  bool ok = true;
  for (const Json& entry : (*known)["nodes"]) {
    if (!options.all && &entry != chosen) continue;
    const NodeFacts node = facts_of(entry);
    const auto result = set_on_node(node, options.name, here, value);
    if (!result) return 1;
    results.push_back(*result);
    if (!field(*result, "ok", false)) {
      ok = false;
      say_reason(node.name + ": " + text_field(*result, "reason"));
    } else if (!options.json) {
      print_line("{}: {}", node.name,
                 describe_change(options.name, result->at("previous"), value, node.self ? "" : node.name));
    }
  }
  if (options.json) print_json({{"ok", ok}, {"nodes", results}});
  return ok ? 0 : 1;
}

int show_or_set(const SetOptions& options) {
  const auto answer = ask_homed({{"op", "settings"}});
  if (!answer) return 1;
  if (!field(*answer, "ok", false)) return refuse_setting(*answer, options.json);
  const Json& settings = answer->at("settings");
  if (!options.name.empty() && !settings.contains(options.name))
    return refuse_setting(invalid_name(fmt::format("there is no setting {}; omctl set lists them", options.name)),
                          options.json);
  if (options.text.empty()) {
    if (options.json) print_json(*answer);
    for (const auto& [name, value] : settings.items())
      if (!options.json && (options.name.empty() || name == options.name)) print_setting(name, value);
    return 0;
  }
  const Json& present = settings[options.name];
  const Expected<Json> value = parse_setting(options.name, present, options.text);
  if (!value) {
    print_error_line("omctl set: {} (omctl set --help)", value.error().message);
    return cli::kUsageError;
  }
  return options.all || !options.node.empty() ? set_on_nodes(options, present, *value)
                                              : set_here(options, present, *value);
}

}  // namespace

int set_main(const cli::Words& words) {
  CLI::App app{"show or change the settings of a node", "omctl set"};
  SetOptions options;
  app.add_option("NAME", options.name,
                 "balance, policy, block, stay, lstay, quiet, mptcp, mixed_cpus, cache, speed, gateways, patience, "
                 "decay, or a limit: guests, guests_per_home, guests_per_user, guest_mb, guest_cpu, owner_load, grace; "
                 "or remote_admin, metrics, notify_command, notify_url, cpu_baseline, mfs, mfs_exports, dfsa, protect, "
                 "protect_guests, quota_free (default: show all)");
  CLI::Option* const value =
      app.add_option("VALUE", options.text,
                     "on, off, a number such as 4, 2G, 50% or 60s, or a text; omctl help set has each setting's");
  CLI::Option* const all =
      app.add_flag("--all", options.all, "change it here and on every node that has remote_admin on")->needs(value);
  app.add_option("--node", options.node, "change it only on that node")->type_name("NODE")->needs(value)->excludes(all);
  cli::json_flag(app, options.json);
  cli::example(app, "  omctl set\n  omctl set block on\n  omctl set --all guest_mb 2G");
  if (const auto end = cli::parse(app, words)) return *end;
  return show_or_set(options);
}

int notify_main(const cli::Words& words) {
  CLI::App app{"send a test event to notify_command and notify_url", "omctl notify"};
  bool json = false;
  cli::json_flag(app, json);
  cli::example(app, "  omctl set notify_command 'logger -t omig' && omctl notify");
  if (const auto end = cli::parse(app, words)) return *end;
  constexpr std::chrono::seconds kTwoDeliveries{90};
  const auto answer = ask_homed({{"op", "notify"}}, kTwoDeliveries);
  if (!answer) return 1;
  if (json) print_json(*answer);
  if (!answer->contains("receivers")) return refused(*answer);
  for (const Json& receiver : answer->at("receivers")) {
    const std::string setting = text_field(receiver, "setting");
    if (!field(receiver, "ok", false))
      say_reason(setting + " failed: " + text_field(receiver, "reason"));
    else if (!json)
      print_line("{}: delivered", setting);
  }
  return field(*answer, "ok", false) ? 0 : 1;
}

}  // namespace omig
