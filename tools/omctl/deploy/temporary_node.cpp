// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/deploy/temporary_node.h"

#include <fmt/format.h>
#include <poll.h>
#include <sys/syscall.h>

#include <algorithm>
#include <csignal>
#include <cstdlib>
#include <filesystem>
#include <map>
#include <set>

#include "homed/cluster/address.h"
#include "lib/base/fields.h"
#include "lib/base/paths.h"
#include "lib/link/identity.h"
#include "lib/os/error_text.h"
#include "lib/os/pidfd.h"
#include "lib/os/proc.h"
#include "tools/omctl/cmd/probes.h"
#include "tools/omctl/deploy/child.h"

namespace omig::deploy {

namespace {

// Returns the port if it is free, or any free one for port 0.
Expected<u16> try_port(const std::string& address, u16 port) {
  auto at = Endpoint::parse(address, 1);
  if (!at) return failure(address + " is not an address like 10.0.0.1");
  at->port = port;
  std::string error;
  const Fd listener = listen_tcp(*at, &error);
  if (!listener) return failure(error);
  return local_endpoint(listener.get()).port;
}

// Hosts outlive homed, and each has a record in the state directory.
std::set<pid_t> hosts_of(const std::string& dir) {
  std::set<pid_t> hosts;
  std::error_code none;
  for (const auto& file : std::filesystem::directory_iterator(dir + "/hosts", none)) {
    const auto pid = leading_integer<pid_t>(file.path().filename().string());
    const auto stat = pid > 0 ? read_stat(pid) : std::nullopt;
    if (stat && stat->name == "omig-host" && stat->state != 'Z') hosts.insert(pid);
  }
  return hosts;
}

std::set<pid_t> with_descendants(const std::set<pid_t>& roots) {
  std::set<pid_t> family;
  for (const pid_t root : roots) any_in_subtree(root, [&](pid_t pid) { return family.insert(pid), false; });
  return family;
}

// A node that joins but can take no guest would help nobody.
Expected<> check_kernel() {
  for (const Probe& probe : probe_kernel())
    if (probe.needed && !probe.ok)
      return failure(fmt::format("{} is missing ({}); cure: {}", probe.name, probe.detail, probe.cure));
  return {};
}

void signal_and_wait(const Fd& process, int signal) {
  constexpr int kEndTimeout_ms = 10'000;
  pollfd end{process.get(), POLLIN, 0};
  if (syscall(SYS_pidfd_send_signal, process.get(), signal, nullptr, 0) == 0) poll(&end, 1, kEndTimeout_ms);
}

}  // namespace

Expected<Json> ask_node(const std::string& dir, const Json& request, milliseconds timeout) {
  auto client = Client::connect(dir);
  if (!client) return failure(ErrorCode::node_down, "no homed runs in " + dir);
  auto answer = client->ask(request, timeout);
  if (!answer) return failure(fmt::format("homed in {} does not answer; see its homed.log", dir));
  if (!field(*answer, "ok", false)) return failure(text_field(*answer, "reason"));
  return std::move(*answer);
}

Expected<std::string> make_node_dir(const std::string& parent) {
  const char* const variable = std::getenv("TMPDIR");
  const std::string place = !parent.empty() ? parent : variable != nullptr && *variable != '\0' ? variable : "/tmp";
  std::string path = place + "/omig-node-XXXXXX";
  if (mkdtemp(path.data()) == nullptr)
    return failure(fmt::format("cannot create a directory in {}: {}; set TMPDIR to another one", place, error_text()));
  return canonical_path(path);
}

Expected<> start_node(const std::string& dir, const NodeOptions& options) {
  const std::string homed = find_binary("homed");
  if (homed.empty()) return failure("homed is not next to omctl (set OMIG_LIBEXEC)");
  for (;;) {
    const auto port = try_port(options.address, options.preferred_port).or_else([&](const Error&) {
      return try_port(options.address, 0);
    });
    if (!port) return failure(port.error());
    Command command{"env", "-u", "LD_PRELOAD", homed, "--state-dir", dir, "--id", std::to_string(options.id)};
    command.insert(command.end(), {"--listen", fmt::format("{}:{}", options.address, *port)});
    if (!options.name.empty()) command.push_back("--name=" + options.name);
    const CapturedChild::Result result = CapturedChild(command).finish();
    if (result.status == 0) {
      fmt::print(stderr, "{}", result.errors);  // These are its warnings.
      return {};
    }
    // Another program may have taken the port since it was tried.
    if (try_port(options.address, *port)) return failure(result.complaint());
  }
}

Expected<std::string> start_and_join(const std::string& dir, NodeOptions options, const std::string& token) {
  if (const auto fit = check_kernel(); !fit) return failure(fit.error());
  const auto invitation = invitation_in(token);
  if (!invitation) return failure("invalid join token; check that all machines have the same release of omig");
  const auto own = address_towards(invitation->at, 1);
  if (!own) return failure(fmt::format("there is no route to {}; choose another --listen", invitation->at.text()));
  options.address = own->address_text();
  return start_node(dir, options)
      .and_then([&] { return ask_node(dir, {{"op", "join"}, {"token", token}}, kAnswerTimeout); })
      .transform([](const Json& answer) {
        if (answer.contains("warning")) say_reason(text_field(answer, "warning"));
        return text_field(answer, "address");
      });
}

Expected<> drain_node(const std::string& dir) {
  const auto answer = ask_node(dir, {{"op", "leave"}, {"force", true}}, kAnswerTimeout);
  if (answer) return {};
  if (answer.error().code != ErrorCode::node_down) return failure(answer.error());
  if (hosts_of(dir).empty()) return {};
  return failure("its homed has ended, and it may still have guests; run omctl bring, and try again in a minute");
}

void stop_node(const std::string& dir) {
  std::set<pid_t> roots = hosts_of(dir);
  const pid_t homed = field<pid_t>(ask_node(dir, {{"op", "ping"}}).value_or(Json::object()), "pid", 0);
  if (homed > 0) roots.insert(homed);
  std::vector<Fd> processes;
  for (const pid_t pid : with_descendants(roots)) processes.push_back(pidfd_of(pid));
  if (homed > 0) signal_and_wait(pidfd_of(homed), SIGTERM);
  for (const Fd& process : processes) signal_and_wait(process, SIGKILL);
}

Expected<> remove_node(const std::string& dir) {
  stop_node(dir);
  std::error_code error;
  std::filesystem::remove_all(dir, error);
  if (error) return failure(fmt::format("cannot remove {}: {}", dir, error.message()));
  return {};
}

}  // namespace omig::deploy
