// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/deploy/ssh_cluster.h"

#include <fcntl.h>
#include <sys/file.h>

#include <algorithm>
#include <csignal>
#include <deque>
#include <filesystem>
#include <functional>

#include "homed/cluster/address.h"
#include "homed/cluster/map_file.h"
#include "lib/base/fields.h"
#include "lib/base/paths.h"
#include "lib/os/error_text.h"
#include "lib/os/proc.h"
#include "tools/omctl/client.h"
#include "tools/omctl/deploy/bundle.h"
#include "tools/omctl/deploy/child.h"
#include "tools/omctl/deploy/ssh_agent.h"
#include "tools/omctl/deploy/temporary_node.h"

namespace omig::deploy {

namespace {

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
    return record;
  }

  Expected<> save() const {
    if (nodes.empty() && !started_homed) {
      unlink(file_.c_str());
    } else if (!replace_file(file_, json_line({{"nodes", nodes}, {"started_homed", started_homed}}))) {
      return failure(fmt::format("cannot write {}: {}", file_, error_text()));
    }
    return {};
  }

  Json nodes = Json::object();  // By host: the agent's answer, with `id`, `name` and `ssh` added.
  bool started_homed = false;   // This machine's homed was started by `up`.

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
    if (!json_) print_line("{}: {}", host, text);
  }

  void failed(const std::string& host, const std::string& reason) {
    failed_.push_back({{"host", host}, {"reason", reason}});
    say_reason(host + ": " + reason);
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

// `ssh` is a command for the shell, like $GIT_SSH_COMMAND. Several run at once, so none may ask for a password.
Command ssh_command(const std::string& ssh, const Command& arguments) {
  Command command{"sh", "-c", ssh + " -T -o BatchMode=yes -o ConnectTimeout=20 \"$@\"", "ssh"};
  command.insert(command.end(), arguments.begin(), arguments.end());
  return command;
}

struct SshTask {
  std::string host, ssh, script;
};

using TaskDone = std::function<void(const std::string& host, const CapturedChild::Result&)>;

// Delays ^C, which ends the running ssh commands at once, until the finished ones are on record.
class DelayedInterrupt {
 public:
  DelayedInterrupt() {
    sigset_t interrupt;
    sigemptyset(&interrupt);
    sigaddset(&interrupt, SIGINT);
    sigprocmask(SIG_BLOCK, &interrupt, &before_);
  }
  DelayedInterrupt(const DelayedInterrupt&) = delete;
  DelayedInterrupt& operator=(const DelayedInterrupt&) = delete;
  ~DelayedInterrupt() {
    std::fflush(stdout);
    sigprocmask(SIG_SETMASK, &before_, nullptr);
  }

  bool has_come() const {
    sigset_t pending;
    return sigpending(&pending) == 0 && sigismember(&pending, SIGINT) == 1;
  }

 private:
  sigset_t before_{};
};

// `appendix` follows each script on stdin. sshd drops connections when more than ten are logging in.
void run_tasks(const std::vector<SshTask>& tasks, const std::string& appendix, const TaskDone& done) {
  constexpr size_t kAtOnce = 8;
  const DelayedInterrupt interrupt;
  std::deque<CapturedChild> running;
  for (size_t started = 0, finished = 0; finished < tasks.size(); ++finished) {
    for (; started < tasks.size() && running.size() < kAtOnce && !interrupt.has_come(); ++started) {
      const SshTask& task = tasks[started];
      running.emplace_back(ssh_command(task.ssh, {"--", task.host, kScriptReader}),
                           memory_file(task.script + appendix));
    }
    if (running.empty()) return;
    done(tasks[finished].host, running.front().finish());
    running.pop_front();
  }
}

// Returns this machine's address on the way to the host, whose real name may be in ssh's configuration.
std::string address_towards_host(const std::string& ssh, const std::string& host) {
  constexpr std::string_view kKey = "hostname ";
  const std::string settings = CapturedChild(ssh_command(ssh, {"-G", "--", host})).finish().output;
  for (const std::string_view line : split_at(settings, '\n')) {
    const auto address = line.starts_with(kKey) ? look_up(std::string(line.substr(kKey.size()))) : std::nullopt;
    if (const auto own = address ? address_towards(cluster::endpoint_of(*address, 1), 1) : std::nullopt)
      return own->address_text();
  }
  return "0.0.0.0";
}

Expected<> ensure_homed(const std::string& dir, const UpOptions& options, UpRecord& record) {
  if (Client::connect(dir)) return {};
  NodeOptions node{.address = options.listen, .preferred_port = leading_integer<u16>(options.port)};
  if (node.address.empty()) node.address = address_towards_host(options.ssh, options.hosts.front());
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
  return ask_node(dir, {{"op", "nodes"}}).map([](const Json& answer) { return answer.value("nodes", Json::array()); });
}

// Returns `id` and `name` for each host that needs a node. It reports the others.
Json plan_nodes(const cli::Words& hosts, const UpRecord& record, const Json& known, Outcomes& outcomes) {
  u32 id = 0;
  for (const Json* list : {&known, &record.nodes})
    for (const Json& node : *list) id = std::max(id, field<u32>(node, "id", 0));
  Json planned = Json::object();
  for (const std::string& host : hosts) {
    if (!record.nodes.contains(host)) {
      if (!planned.contains(host)) planned[host] = {{"id", ++id}, {"name", host.substr(host.rfind('@') + 1)}};
    } else if (text_field(entry_of(known, record.nodes[host]), "state") == "up") {
      outcomes.succeeded(host, record.nodes[host], "is up already");
    } else {
      outcomes.failed(host, "its node was started before and is not up; run omctl cluster down " + host + " first");
    }
  }
  return planned;
}

Expected<> start_nodes(const std::string& dir, const UpOptions& options, UpRecord& record, Outcomes& outcomes) {
  const auto known = known_nodes(dir);
  if (!known) return failure(known.error());
  const Json planned = plan_nodes(options.hosts, record, *known, outcomes);
  if (planned.empty()) return {};
  const auto bundle = make_bundle();
  if (!bundle) return failure(bundle.error());
  const auto invited = ask_node(dir, {{"op", "invite"}, {"uses", planned.size()}, {"seconds", 3600}});
  if (!invited) return failure(invited.error());
  std::vector<SshTask> tasks;
  for (const auto& [host, node] : planned.items()) {
    Json order = node;
    order.update({{"port", leading_integer<u16>(options.port)}, {"token", text_field(*invited, "token")}});
    tasks.push_back({host, options.ssh, start_script(order, options.dir)});
  }
  run_tasks(tasks, *bundle, [&](const std::string& host, const CapturedChild::Result& result) {
    Json node = json_from(last_line(result.output));
    if (result.status != 0 || !node.is_object()) return outcomes.failed(host, result.complaint());
    node.update(planned[host]);
    node["ssh"] = options.ssh;
    record.nodes[host] = node;
    if (const auto saved = record.save(); !saved) return outcomes.failed(host, saved.error().message);
    outcomes.succeeded(host, node,
                       fmt::format("node {} at {}{}", field<u32>(node, "id", 0), text_field(node, "address"),
                                   field(node, "copied", false) ? ", with a copy of omig" : ""));
  });
  return {};
}

// A homed that `up` has started ends with the last of its nodes, unless others have joined it meanwhile.
Expected<> release_homed(const std::string& dir, UpRecord& record) {
  if (!record.started_homed || !record.nodes.empty()) return {};
  const auto is_member = [](const Json& node) {
    return !field(node, "self", false) && text_field(node, "state") == "up";
  };
  if (std::ranges::none_of(known_nodes(dir).value_or(Json::array()), is_member)) {
    stop_node(dir);
    // With the first file, the user's programs would not return to root's homed. The second lists nodes that are gone.
    unlink((dir + "/homed.pid").c_str());
    unlink((kept_dir_of(dir) + "/peers.json").c_str());
  }
  record.started_homed = false;
  return record.save();
}

Expected<> bring_up(const UpOptions& options, Outcomes& outcomes) {
  const std::string dir = own_state_dir();
  auto record = UpRecord::open_for(dir);
  if (!record) return failure(record.error());
  const auto started =
      ensure_homed(dir, options, *record).and_then([&] { return start_nodes(dir, options, *record, outcomes); });
  const auto released = release_homed(dir, *record);
  return started ? released : started;
}

// The node's key is still on its machine, so it is revoked. Programs come home from it, if it can be reached.
Expected<> give_up_on(const std::string& dir, const Json& node) {
  return ask_node(dir, {{"op", "revoke"}, {"node", text_field(node, "identity")}}).map([](const Json&) {});
}

Expected<> take_down(const DownOptions& options, Outcomes& outcomes) {
  const std::string dir = own_state_dir();
  auto record = UpRecord::open_for(dir);
  if (!record) return failure(record.error());
  for (const std::string& host : options.hosts)
    if (!record->nodes.contains(host)) return failure("omctl cluster up has started no node on " + host);
  std::vector<SshTask> tasks;
  for (const auto& [host, node] : record->nodes.items())
    if (options.hosts.empty() || std::ranges::find(options.hosts, host) != options.hosts.end())
      tasks.push_back({host, text_field(node, "ssh"), stop_script(node)});
  run_tasks(tasks, "", [&](const std::string& host, const CapturedChild::Result& result) {
    const Json node = record->nodes[host];
    if (result.status != 0 && !options.force)
      return outcomes.failed(host, result.complaint() + " (--force revokes and forgets the node)");
    if (const auto revoked = result.status == 0 ? Expected<>() : give_up_on(dir, node); !revoked)
      return outcomes.failed(host, "cannot revoke its node: " + revoked.error().message);
    record->nodes.erase(host);
    outcomes.succeeded(host, node,
                       result.status == 0 ? "is down" : "is revoked; it may still run in " + text_field(node, "dir"));
  });
  return record->save().and_then([&] { return release_homed(dir, *record); });
}

}  // namespace

void add_options(CLI::App& app, UpOptions& options) {
  app.add_option("HOST", options.hosts, "a machine as ssh knows it, such as pc1 or ann@pc1")->required();
  app.add_option("--ssh", options.ssh, "the command that logs in, with its options")
      ->type_name("COMMAND")
      ->capture_default_str();
  app.add_option("--listen", options.listen,
                 "this machine's address, if its homed must be started (default: the one that leads to the first HOST)")
      ->type_name("ADDRESS");
  app.add_option("--port", options.port, "the port of new nodes; a free one is used if it is 0 or taken")
      ->type_name("N")
      ->check(cli::whole_number(0, 65'535))
      ->capture_default_str();
  app.add_option("--dir", options.dir, "where each HOST makes its node's directory (default: its $TMPDIR or /tmp)")
      ->type_name("DIR");
}

void add_options(CLI::App& app, DownOptions& options) {
  app.add_option("HOST", options.hosts, "as it was given to up (default: all)");
  app.add_flag("--force", options.force, "revoke and forget the nodes that cannot be stopped");
}

int cluster_up(const UpOptions& options, bool json) {
  Outcomes outcomes(json);
  return outcomes.finish(bring_up(options, outcomes));
}

int cluster_down(const DownOptions& options, bool json) {
  Outcomes outcomes(json);
  return outcomes.finish(take_down(options, outcomes));
}

}  // namespace omig::deploy
