// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/deploy/ssh_cluster.h"

#include <fcntl.h>
#include <sys/file.h>

#include <algorithm>
#include <filesystem>
#include <set>
#include <thread>

#include "homed/cluster/address.h"
#include "lib/base/fields.h"
#include "lib/base/paths.h"
#include "lib/base/shell_word.h"
#include "lib/base/typed_text.h"
#include "lib/os/error_text.h"
#include "lib/os/proc.h"
#include "tools/omctl/client.h"
#include "tools/omctl/deploy/bundle.h"
#include "tools/omctl/deploy/child.h"
#include "tools/omctl/deploy/delayed_signals.h"
#include "tools/omctl/deploy/host_list.h"
#include "tools/omctl/deploy/ssh.h"
#include "tools/omctl/deploy/ssh_agent.h"
#include "tools/omctl/deploy/temporary_node.h"

namespace omig::deploy {

namespace {

constexpr const char* kThisMachine = "this";

// What `up` has started, kept in cluster-up.json for `down`. One command at a time has it open.
class UpRecord {
 public:
  static Expected<UpRecord> open_for(const std::string& state_dir) {
    UpRecord record;
    const std::string dir = kept_dir_of(state_dir);
    record.file_ = dir + "/cluster-up.json";
    std::error_code ignored;
    std::filesystem::create_directories(dir, ignored);
    record.lock_.reset(open((dir + "/cluster-up.lock").c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600));
    if (!record.lock_) return failure(fmt::format("cannot write to {}: {}", dir, error_text()));
    if (flock(record.lock_.get(), LOCK_EX | LOCK_NB) != 0)
      return failure("another omctl cluster up or down is running; try again when it has ended");
    const auto text = read_text_file(record.file_);
    if (!text) return record;
    const Json kept = json_from(*text);
    if (!kept.contains("nodes") || !kept["nodes"].is_object())
      return failure(record.file_ + " is damaged; stop the nodes by hand, and remove it");
    record.nodes = kept["nodes"];
    record.started_homed = field(kept, "started_homed", false);
    if (kept.contains("machines") && kept["machines"].is_object()) record.machines = kept["machines"];
    return record;
  }

  Expected<> save() const {
    if (nodes.empty() && !started_homed) {
      unlink(file_.c_str());
    } else if (!replace_file(file_,
                             json_line({{"nodes", nodes}, {"started_homed", started_homed}, {"machines", machines}}))) {
      return failure(fmt::format("cannot write {}: {}", file_, error_text()));
    }
    return {};
  }

  std::string machine_of(const std::string& host) const { return text_field(machines, host.c_str()); }

  // Returns the key under which `list` has this host or another name of its machine, or an empty string.
  std::string find_in(const Json& list, const std::string& host) const {
    if (list.contains(host)) return host;
    for (const auto& [key, node] : list.items())
      if (!machine_of(host).empty() && machine_of(key) == machine_of(host)) return key;
    return "";
  }

  Json nodes = Json::object();     // By host: the agent's answer, with `id`, `name`, `ssh` and `cwd` added.
  Json machines = Json::object();  // By every host that `up` was given: what kIdentifyScript prints, or kThisMachine.
  bool started_homed = false;      // This machine's homed was started by `up`.

 private:
  std::string file_;
  Fd lock_;
};

// Prints each host's outcome as it comes, or all of them as JSON at the end.
class Outcomes {
 public:
  explicit Outcomes(bool json) : json_(json) {}

  void succeeded(const std::string& host, const Json& node, const std::string& text) {
    nodes_.push_back({{"host", host}});
    for (const char* key : {"id", "name", "address", "dir", "copied"}) nodes_.back()[key] = node.value(key, Json());
    if (!json_) try_print_line(stdout, host + ": " + text);
  }

  void failed(const std::string& host, const std::string& reason) {
    failed_.push_back({{"host", host}, {"reason", reason}});
    try_print_line(stderr, "omctl: " + host + ": " + reason);
  }

  int finish(const Expected<>& whole) const {
    const bool ok = whole && failed_.empty();
    Json answer{{"ok", ok}, {"nodes", nodes_}, {"failed", failed_}};
    if (!whole) {
      answer["reason"] = whole.error().message;
      say_reason(whole.error().message);
    }
    if (json_) print_json(answer);
    return ok ? 0 : 1;
  }

 private:
  bool json_;
  Json nodes_ = Json::array(), failed_ = Json::array();
};

// Records which machine each host is, and returns the hosts that can be reached. This machine needs no login.
cli::Words identify_hosts(const UpOptions& options, UpRecord& record, Outcomes& outcomes) {
  const std::string own = machine_in(CapturedChild(Command{"sh", "-c", kIdentifyScript}).finish().output);
  std::vector<SshTask> tasks;
  for (const std::string& host : options.hosts) {
    if (record.nodes.contains(host) || DelayedSignals::has_one_come()) continue;
    if (resolve_target(options.ssh, host).is_this_machine)
      record.machines[host] = kThisMachine;
    else
      tasks.push_back({host, options.ssh, kIdentifyScript});
  }
  cli::Words reached = options.hosts;
  run_tasks(tasks, "", [&](const std::string& host, const CapturedChild::Result& result) {
    if (result.status != 0) {
      std::erase(reached, host);
      return outcomes.failed(host, result.complaint());
    }
    const std::string machine = machine_in(result.output);
    record.machines[host] = machine == own ? kThisMachine : machine;
  });
  return reached;
}

// Returns this machine's address on the way to the first other one, or else the address with which homed chooses.
std::string address_for_hosts(const UpOptions& options, const UpRecord& record) {
  for (const std::string& host : options.hosts) {
    if (record.machine_of(host) == kThisMachine) continue;
    const auto there = resolve_target(options.ssh, host).address;
    if (const auto own = there ? address_towards(*there, 1) : std::nullopt; own && !is_loopback(*own))
      return own->address_text();
  }
  return "0.0.0.0";
}

Expected<> ensure_homed(const std::string& dir, const UpOptions& options, UpRecord& record) {
  if (Client::connect(dir)) return {};
  NodeOptions node{.address = options.listen, .preferred_port = leading_integer<u16>(options.port)};
  if (node.address.empty()) node.address = address_for_hosts(options, record);
  return start_node(dir, node).and_then([&] {
    record.started_homed = true;
    return record.save();
  });
}

// Returns the entry of `omctl nodes` for a recorded node, or an empty object.
Json entry_of(const Json& nodes, const Json& recorded) {
  for (const Json& node : nodes)
    if (field<u32>(node, "id", 0) == field<u32>(recorded, "id", 0) && !field(node, "self", false)) return node;
  return Json::object();
}

Expected<Json> known_nodes(const std::string& dir) {
  return ask_node(dir, {{"op", "nodes"}}).transform([](const Json& answer) {
    return answer.value("nodes", Json::array());
  });
}

// A homed that has just been started hears of its earlier nodes within moments.
Expected<Json> await_recorded_nodes(const std::string& dir, const cli::Words& hosts, const UpRecord& record) {
  constexpr int kLooks = 50;
  for (int looks = 1;; ++looks) {
    auto known = known_nodes(dir);
    const auto is_missing = [&](const std::string& host) {
      const std::string key = record.find_in(record.nodes, host);
      return !key.empty() && text_field(entry_of(*known, record.nodes[key]), "state") != "up";
    };
    if (!known || looks == kLooks || std::ranges::none_of(hosts, is_missing)) return known;
    std::this_thread::sleep_for(milliseconds(100));
  }
}

// Returns `id` and `name` for the first host of each machine that needs a node.
Json plan_nodes(const cli::Words& hosts, const UpRecord& record, const Json& known) {
  u32 id = 0;
  for (const Json* list : {&known, &record.nodes})
    for (const Json& node : *list) id = std::max(id, field<u32>(node, "id", 0));
  Json planned = Json::object();
  for (const std::string& host : hosts)
    if (record.machine_of(host) != kThisMachine && record.find_in(record.nodes, host).empty() &&
        record.find_in(planned, host).empty())
      planned[host] = {{"id", ++id}, {"name", without_user(host)}};
  return planned;
}

void report_unplanned(const std::string& host, const UpRecord& record, const Json& known, Outcomes& outcomes) {
  const std::string key = record.find_in(record.nodes, host);
  if (record.machine_of(host) == kThisMachine) {
    Json own = known.at(0);
    own["address"] = text_field(own, "endpoint");
    outcomes.succeeded(
        host, own, fmt::format("is this machine, node {} at {}", field<u32>(own, "id", 0), text_field(own, "address")));
  } else if (key.empty()) {
    outcomes.failed(host, "the same machine has failed under another name");
  } else if (text_field(entry_of(known, record.nodes[key]), "state") == "up") {
    outcomes.succeeded(host, record.nodes[key], key == host ? "is up already" : "is the same machine as " + key);
  } else {
    outcomes.failed(host,
                    "its node was started before and is not up; first run: omctl cluster down " + shell_word(key));
  }
}

Expected<> start_planned(const std::string& dir, const Json& planned, const UpOptions& options, UpRecord& record,
                         Outcomes& outcomes) {
  if (planned.empty()) return {};
  const auto bundle = make_bundle();
  if (!bundle) return failure(bundle.error());
  const auto invited = ask_node(dir, {{"op", "invite"}, {"uses", planned.size()}, {"seconds", 3600}});
  if (!invited) return failure(invited.error());
  const auto own = Endpoint::parse(text_field(*invited, "address"));
  const char* const cure =
      own && is_loopback(*own)
          ? " (homed listens only on loopback here; run omctl stop, then repeat this without --listen)"
          : "";
  std::vector<SshTask> tasks;
  for (const auto& [host, node] : planned.items()) {
    Json order = node;
    order.update({{"port", leading_integer<u16>(options.port)}, {"token", text_field(*invited, "token")}});
    tasks.push_back({host, options.ssh, start_script(order, options.dir)});
  }
  run_tasks(tasks, *bundle, [&](const std::string& host, const CapturedChild::Result& result) {
    Json node = started_node_in(result.output);
    if (result.status != 0 || !node.is_object()) return outcomes.failed(host, result.complaint() + cure);
    node.update(planned[host]);
    node.update({{"ssh", options.ssh}, {"cwd", canonical_path(".")}});
    record.nodes[host] = node;
    if (const auto saved = record.save(); !saved) return outcomes.failed(host, saved.error().message);
    outcomes.succeeded(host, node,
                       fmt::format("node {} at {}{}", field<u32>(node, "id", 0), text_field(node, "address"),
                                   field(node, "copied", false) ? ", with a copy of omig" : ""));
  });
  return {};
}

Expected<> start_nodes(const std::string& dir, const UpOptions& options, UpRecord& record, Outcomes& outcomes) {
  const auto before = known_nodes(dir);
  if (!before) return failure(before.error());
  const Json planned = plan_nodes(options.hosts, record, *before);
  const auto after = start_planned(dir, planned, options, record, outcomes).and_then([&] {
    return await_recorded_nodes(dir, options.hosts, record);
  });
  if (!after) return failure(after.error());
  for (const std::string& host : options.hosts)
    if (!planned.contains(host)) report_unplanned(host, record, *after, outcomes);
  return record.save();
}

bool has_other_members(const std::string& dir) {
  return std::ranges::any_of(known_nodes(dir).value_or(Json::array()), [](const Json& node) {
    return !field(node, "self", false) && text_field(node, "state") == "up";
  });
}

// A homed that `up` has started ends with the last of its nodes, unless others have joined it meanwhile.
Expected<> release_homed(const std::string& dir, UpRecord& record) {
  if (!record.started_homed || !record.nodes.empty()) return {};
  if (!has_other_members(dir)) {
    stop_node(dir);
    // With the first file, the user's programs would not return to root's homed. The second lists nodes that are gone.
    unlink((dir + "/homed.pid").c_str());
    unlink((kept_dir_of(dir) + "/peers.json").c_str());
  }
  record.started_homed = false;
  return record.save();
}

Expected<> bring_up(UpOptions options, Outcomes& outcomes) {
  const std::string dir = own_state_dir();
  auto record = UpRecord::open_for(dir);
  if (!record) return failure(record.error());
  options.hosts = identify_hosts(options, *record, outcomes);
  if (options.hosts.empty() || DelayedSignals::has_one_come()) return {};
  const auto started =
      ensure_homed(dir, options, *record).and_then([&] { return start_nodes(dir, options, *record, outcomes); });
  if (DelayedSignals::has_one_come()) return failure("interrupted; omctl cluster down ends what has been started");
  // A node whose connection was cut may still be leaving, so only `down` can tell whether others have joined.
  if (has_other_members(dir)) return started;
  const auto is_own = [&](const std::string& host) { return record->machine_of(host) == kThisMachine; };
  if (started && std::ranges::any_of(options.hosts, is_own)) return {};
  const auto released = release_homed(dir, *record);
  return started ? released : started;
}

// The node's key is still on its machine, so it is revoked. Programs come home from it, if it can be reached.
Expected<> give_up_on(const std::string& dir, const Json& node) {
  return ask_node(dir, {{"op", "revoke"}, {"node", text_field(node, "identity")}}).transform([](const Json&) {});
}

// The command may name files relative to the directory in which `up` has run.
std::string ssh_of(const Json& node) {
  const std::string cwd = text_field(node, "cwd");
  return (cwd.empty() ? "" : "cd " + shell_word(cwd) + " 2>/dev/null; ") + text_field(node, "ssh");
}

// Returns the key of the node that this name means, or an empty string for this machine. The user may differ from the
// one that `up` was given, and so may the name.
Expected<std::string> recorded_host(const UpRecord& record, const std::string& host) {
  if (record.nodes.contains(host)) return host;
  for (const Json* list : {&record.nodes, &record.machines})
    for (const auto& [name, value] : list->items()) {
      if (ascii_lower(without_user(name)) != ascii_lower(without_user(host))) continue;
      std::string key = record.find_in(record.nodes, name);
      if (!key.empty() || record.machine_of(name) == kThisMachine) return key;
    }
  const SshTarget target = resolve_target(record.nodes.empty() ? "ssh" : ssh_of(record.nodes.front()), host);
  if (target.is_this_machine) return "";
  for (const auto& [key, node] : record.nodes.items())
    if (target.address && text_field(node, "address").starts_with(target.address->address_text() + ":")) return key;
  return failure("omctl cluster up has started no node on " + host + " (see omctl nodes)");
}

Expected<> take_down(const DownOptions& options, Outcomes& outcomes) {
  const std::string dir = own_state_dir();
  auto record = UpRecord::open_for(dir);
  if (!record) return failure(record.error());
  std::set<std::string> chosen;
  for (const std::string& host : options.hosts) {
    const auto key = recorded_host(*record, host);
    if (!key)
      outcomes.failed(host, key.error().message);
    else if (!key->empty())
      chosen.insert(*key);
    else
      outcomes.succeeded(host, Json::object(),
                         record->started_homed ? "is this machine, whose homed ends with the last other node"
                                               : "is this machine, whose homed is left running; omctl stop ends it");
  }
  std::vector<SshTask> tasks;
  for (const auto& [host, node] : record->nodes.items())
    if (options.hosts.empty() || chosen.contains(host)) tasks.push_back({host, ssh_of(node), stop_script(node)});
  run_tasks(tasks, "", [&](const std::string& host, const CapturedChild::Result& result) {
    const Json node = record->nodes[host];
    if (result.status != 0) {
      if (DelayedSignals::has_one_come()) return outcomes.failed(host, result.complaint());
      if (!options.force) return outcomes.failed(host, result.complaint() + " (--force revokes and forgets the node)");
      const auto revoked = ensure_homed(dir, {}, *record).and_then([&] { return give_up_on(dir, node); });
      if (!revoked) return outcomes.failed(host, "cannot revoke its node: " + revoked.error().message);
    } else if (result.output.contains(kHadEnded)) {
      std::ignore = give_up_on(dir, node);  // A running homed would keep its name from its successor.
    }
    record->nodes.erase(host);
    outcomes.succeeded(host, node,
                       result.status == 0 ? "is down" : "is revoked; it may still run in " + text_field(node, "dir"));
  });
  return record->save().and_then([&] { return release_homed(dir, *record); });
}

// Replaces the words by the hosts that they and the file name. Returns false after reporting a mistake.
bool expand_hosts(const char* command, cli::Words& words, const std::string& file) {
  auto hosts = read_hosts(words, file);
  if (!hosts) {
    print_error_line("omctl cluster {0}: {1} (omctl cluster {0} --help)", command, hosts.error().message);
    return false;
  }
  words = std::move(*hosts);
  return true;
}

void add_hostfile_option(CLI::App& app, std::optional<std::string>& file) {
  app.add_option_function<std::string>(
         "--hostfile", [&file](const std::string& name) { file = name; },
         "a file with more hosts, such as MPI's; - is standard input")
      ->type_name("FILE");
}

}  // namespace

void add_options(CLI::App& app, UpOptions& options) {
  app.add_option("HOST", options.hosts, "machines as ssh knows them, such as pc1, ann@pc1, pc1,pc2 or pc[01-20]");
  add_hostfile_option(app, options.hostfile);
  app.add_option("--ssh", options.ssh, "the command that logs in, with its options")
      ->type_name("COMMAND")
      ->capture_default_str();
  app.add_option("--listen", options.listen,
                 "this machine's address, if its homed must be started (default: the one that leads to the hosts)")
      ->type_name("ADDRESS");
  app.add_option("--port", options.port, "the port of new nodes; a free one is used if it is 0 or taken")
      ->type_name("N")
      ->check(cli::whole_number(0, 65'535))
      ->capture_default_str();
  app.add_option("--dir", options.dir, "where each HOST makes its node's directory (default: its $TMPDIR or /tmp)")
      ->type_name("DIR");
}

void add_options(CLI::App& app, DownOptions& options) {
  app.add_option("HOST", options.hosts, "machines, written as for up (default: all)");
  add_hostfile_option(app, options.hostfile);
  app.add_flag("--force", options.force, "revoke and forget the nodes that cannot be stopped");
}

int cluster_up(UpOptions options, bool json) {
  if (!expand_hosts("up", options.hosts, options.hostfile.value_or(""))) return cli::kUsageError;
  const DelayedSignals delayed;
  Outcomes outcomes(json);
  return outcomes.finish(bring_up(std::move(options), outcomes));
}

int cluster_down(DownOptions options, bool json) {
  const bool means_all = options.hosts.empty() && !options.hostfile;
  if (!means_all && !expand_hosts("down", options.hosts, options.hostfile.value_or(""))) return cli::kUsageError;
  const DelayedSignals delayed;
  Outcomes outcomes(json);
  return outcomes.finish(take_down(options, outcomes));
}

}  // namespace omig::deploy
