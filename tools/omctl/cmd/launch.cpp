// SPDX-License-Identifier: Apache-2.0
// omctl becomes the command, preloaded. No process is added: pid, descriptors, terminal and exit status are those of an
// ordinary exec. The request to move is left with homed before the exec; it acts when the program's constructor
// announces itself. Without a homed there is no cluster, and the command simply runs here.
//
// What its user says of the program (lib/cluster/job.h) goes two ways: homed is told, which also reaches programs that
// no constructor announces; and it stands in the environment, which outlives homed.
#include "tools/omctl/cmd/launch.h"

#include <fmt/format.h>
#include <pwd.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <random>

#include "lib/base/node_name.h"
#include "lib/base/paths.h"
#include "lib/client/facts.h"
#include "lib/confine/confine.h"
#include "lib/monitor/job_usage.h"
#include "lib/wire/announcement.h"
#include "preload/loadable.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/preload.h"

namespace omig {

namespace {

constexpr milliseconds kPatience{5'000};
constexpr const char* kStartVariable = "OMIG_START";  // preload/start.h

// For a program whose constructor will not say it, because it loads no library: a static one, Go's.
void announce() {
  const wire::Announcement message{.pid = getpid()};
  sockaddr_un address{};
  address.sun_family = AF_UNIX;
  const std::string path = default_state_dir() + "/announce.sock";
  if (path.size() >= sizeof address.sun_path) return;
  path.copy(address.sun_path, sizeof address.sun_path - 1);
  const int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return;
  sendto(fd, &message, sizeof message, MSG_DONTWAIT | MSG_NOSIGNAL, reinterpret_cast<const sockaddr*>(&address),
         sizeof address);
  close(fd);
}

bool can_library_reach_homed() { return (default_state_dir() + "/homed.sock").size() < sizeof sockaddr_un::sun_path; }

// One of the list's nodes that are up. Nothing: `reason` says why there is none.
std::optional<std::string> choose_node(Client& client, const std::string& list, std::string* reason) {
  const auto answer = client.ask({{"op", "nodes"}}, kPatience);
  if (!answer || !answer->value("ok", false)) {
    *reason = "homed did not list the nodes (see homed.log)";
    return std::nullopt;
  }
  std::vector<std::string> up;
  for (const Json& node : answer->value("nodes", Json::array())) {
    const NodeFacts facts = facts_of(node);
    if (facts.up() && cluster::list_has(list, facts.id).value_or(false)) up.push_back(std::to_string(facts.id));
  }
  if (up.empty()) {
    *reason = fmt::format("no node of {} is up (see omctl nodes)", list);
    return std::nullopt;
  }
  std::random_device random;
  return up[std::uniform_int_distribution<size_t>(0, up.size() - 1)(random)];
}

// Says what is special about this program to homed, if there is one, and into the environment.
void tell_job(Client* client, const cluster::JobChange& change) {
  if (!change.any()) return;
  const char* inherited = std::getenv(cluster::kJobVariable);
  std::string text = cluster::text_of(change.applied_to(cluster::job_from(inherited == nullptr ? "" : inherited)));
  Json request{{"op", "job"}, {"pid", getpid()}, {"variable", text}};
  if (change.locked) request["lock"] = *change.locked;
  if (change.node) request["node"] = *change.node;
  if (change.kind) request["kind"] = cluster::name_of(*change.kind);
  if (change.decay) request["decay"] = cluster::name_of(*change.decay);
  if (change.disclosure) request["disclosure"] = *change.disclosure;
  if (change.protect_s) request["protect"] = *change.protect_s;
  if (change.protect_mb) request["protect_mb"] = *change.protect_mb;
  if (change.held) request["held"] = *change.held;
  // What it inherits may have been changed since our environment was made: if homed knows us, it knows.
  const auto answer = client == nullptr ? std::nullopt : client->ask(request, kPatience);
  if (answer && answer->value("ok", false)) text = answer->value("job", text);
  setenv(cluster::kJobVariable, text.c_str(), 1);
}

// From here on homed accounts for this process and its descendants as one job.
void begin_job(Client& client, const cli::Words& command, bool has_proxy) {
  const std::string line = printable(fmt::format("{}", fmt::join(command, " ")), monitor::kLongestJobCommand);
  const auto answer = client.ask({{"op", "begin_job"}, {"command", line}, {"has_proxy", has_proxy}}, kPatience);
  if (answer && answer->contains("variable")) setenv(monitor::kJobIdVariable, text_field(*answer, "variable").c_str(), 1);
}

// Empty: it will be sent there, or there is nobody to ask.
std::string place(Client& client, const std::string& node) {
  if (!client.send({{"op", "place"}, {"pid", getpid()}, {"to", node}})) return "";
  const auto answer = client.receive(kPatience);
  return answer && !answer->value("ok", false) ? answer->value("reason", "refused without a reason") : "";
}

// This user's deputy.allow; nothing: he has none, or there is nobody who would let a program leave.
std::optional<std::string> allow_of_user(Client* client) {
  const auto answer = client == nullptr ? std::nullopt : client->ask({{"op", "allow"}}, kPatience);
  if (!answer || !answer->contains("text") || !(*answer)["text"].is_string()) return std::nullopt;
  return (*answer)["text"].get<std::string>();
}

// Empty: from here on we are held to it.
std::string hold_to(const std::string& text) {
  std::string wrong;
  const auto allow = confine::parse_allow(text, &wrong, confine::kMostStoredAllowBytes);
  if (!allow) return wrong;
  const std::string library = find_binary("libomig.so");
  const size_t slash = std::min(library.rfind('/'), library.size());
  return confine::confine(*allow,
                          {.home = users_home(), .binaries = library.substr(0, slash), .state = default_state_dir()});
}

int execute(const cli::Words& command, const std::optional<std::string>& allow) {
  if (allow) {
    if (const std::string wrong = hold_to(*allow); !wrong.empty()) {
      say_reason(fmt::format("deputy.allow: {}; the program was not started (see omctl help allow)", wrong));
      return kNotLaunched;
    }
  }
  std::vector<char*> argv;
  for (const std::string& word : command) argv.push_back(const_cast<char*>(word.c_str()));
  argv.push_back(nullptr);
  prctl(PR_SET_PTRACER, PR_SET_PTRACER_ANY, 0, 0, 0);  // for who does not load libomig.so: Yama keeps it over the exec
  if (const PreloadEntry entry = find_preload_entry(environ); entry.exists() && is_32_bit_command(argv[0], environ))
    remove_preload_entry(environ, entry);
  execvp(argv[0], argv.data());
  const int code = errno;
  say_reason(fmt::format(
      "cannot run {}: {}{}", command[0], std::strerror(code),
      allow && code == EACCES ? " (by deputy.allow or by the file's mode; omctl allow shows your rules)" : ""));
  return code == ENOENT ? 127 : 126;  // as shells do
}

// Returns why no program will leave this node by itself, or an empty string.
std::string why_all_stay(Client* client, int error) {
  if (client == nullptr) return why_no_homed(error) + ", so the program stays here (see omctl help troubleshooting)";
  const auto answer = client->ask({{"op", "nodes"}}, kPatience);
  if (!answer || !answer->contains("nodes")) return "";
  bool has_peer = false, keeps_programs = false;
  for (const Json& node : answer->at("nodes")) {
    const NodeFacts facts = facts_of(node);
    has_peer = has_peer || (!facts.self && facts.up());
    keeps_programs = keeps_programs || field(node, "stay", false) || field(node, "lstay", false);
  }
  if (!has_peer) return "no other node is up, so the program stays here (see omctl status)";
  return keeps_programs ? "this node is set to keep its programs, so this one stays here (see omctl status)" : "";
}

}  // namespace

std::string users_home() {
  if (const char* home = std::getenv("HOME")) return home;
  const passwd* user = getpwuid(getuid());
  return user != nullptr ? user->pw_dir : "";
}

int launch(const Launch& launch, const cli::Words& command) {
  if (const std::string wrong = preload_libomig(); !wrong.empty())
    say_reason(wrong + "; the program starts without libomig.so");
  announce();
  int error = 0;
  auto client = Client::connect(&error);
  const auto settings = client ? client->ask({{"op", "settings"}}, kPatience) : std::nullopt;
  // Each further question would wait as long. A program that has been given a node must wait for that.
  if (client && client->error() == ETIMEDOUT && launch.node.empty() && launch.node_list.empty()) {
    client.reset();
    error = ETIMEDOUT;
  }
  std::string node = short_node_name(launch.node), problem;
  if (client && !node.empty() && node != "home" && !can_library_reach_homed())
    say_reason(fmt::format("the program starts here, because {} is too long for a socket's address; give homed a "
                           "shorter OMIG_DIR or TMPDIR", default_state_dir()));
  if (client && !launch.node_list.empty()) node = choose_node(*client, launch.node_list, &problem).value_or("");
  // In a file or a pipe the line would change the program's output. Of a chosen node, homed says more below.
  const bool is_placed = !node.empty() || !launch.node_list.empty() || launch.job.locked.value_or(false);
  if (isatty(STDERR_FILENO) != 0 && (!client || !is_placed))
    if (const std::string reason = why_all_stay(client ? &*client : nullptr, error); !reason.empty())
      say_reason(reason);
  cluster::JobChange job = launch.job;
  if (!node.empty() && node != "home") job.node = node;
  if (job.locked && !job.node) job.node = "";
  const auto allow = allow_of_user(client ? &*client : nullptr);
  if (allow) job.held = true;
  if (settings) start_under_baseline(settings->value("cpu_level", ""));
  if (client && client->error() == 0) begin_job(*client, command, launch.has_proxy);
  if (client && client->error() == 0 && launch.returns_first)
    client->ask({{"op", "migrate"}, {"pid", getpid()}, {"to", "home"}}, kPatience);
  // Last of all the place: from then on homed may move us.
  if (problem.empty()) tell_job(client ? &*client : nullptr, job);
  if (client && problem.empty() && !node.empty()) problem = place(*client, node);
  if (!node.empty() || launch.returns_first) unsetenv(kStartVariable);
  if (client && problem.empty() && !node.empty() && node != "home" && !job.locked.value_or(false))
    setenv(kStartVariable, fmt::format("{}:{}", getpid(), node).c_str(), 1);
  if (problem.empty()) return execute(command, allow);
  if (launch.strict) {
    say_reason(problem + "; the program was not started (with -F it would start here)");
    return kNotLaunched;
  }
  say_reason(problem + ": the program runs here");
  if (job.node) job.node = "";
  tell_job(&*client, job);
  return execute(command, allow);
}

CLI::Validator node_list_check() {
  const auto check = [](const std::string& text) {
    if (cluster::list_has(text, 1)) return std::string();
    return "needs nodes' numbers like 1,4-6, not " + text;
  };
  return CLI::Validator(check, "");
}

}  // namespace omig
