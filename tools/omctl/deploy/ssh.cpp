// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/deploy/ssh.h"

#include <sys/utsname.h>

#include <algorithm>
#include <deque>
#include <map>

#include "homed/cluster/address.h"
#include "homed/cluster/map_file.h"
#include "lib/base/words.h"
#include "tools/omctl/deploy/delayed_signals.h"
#include "tools/omctl/deploy/ssh_agent.h"

namespace omig::deploy {
namespace {

// `ssh` is a command for the shell, like $GIT_SSH_COMMAND. Several run at once, so none may ask for a password.
Command ssh_command(const std::string& ssh, const Command& arguments) {
  constexpr const char* kOptions = " -T -o BatchMode=yes -o ConnectTimeout=20 -o ServerAliveInterval=10 \"$@\"";
  Command command{"sh", "-c", ssh + kOptions, "ssh"};
  command.insert(command.end(), arguments.begin(), arguments.end());
  return command;
}

// A login that is refused may say why on stdout, as nologin does.
CapturedChild::Result explained(CapturedChild::Result result) {
  if (result.status != 0 && DelayedSignals::has_one_come())
    result.errors = "the command was interrupted";
  else if (result.status != 0 && last_line(result.errors).empty())
    result.errors = result.output;
  return result;
}

}  // namespace

void run_tasks(const std::vector<SshTask>& tasks, const std::string& appendix, const TaskDone& done) {
  constexpr size_t kAtOnce = 8;  // sshd drops connections when more than ten are logging in.
  std::deque<CapturedChild> running;
  for (size_t started = 0, finished = 0; finished < tasks.size(); ++finished) {
    for (; started < tasks.size() && running.size() < kAtOnce && !DelayedSignals::has_one_come(); ++started) {
      const SshTask& task = tasks[started];
      running.emplace_back(ssh_command(task.ssh, {"--", task.host, kScriptReader}),
                           memory_file(task.script + appendix));
    }
    if (running.empty()) return;
    done(tasks[finished].host, explained(running.front().finish()));
    running.pop_front();
  }
}

SshTarget resolve_target(const std::string& ssh, const std::string& host) {
  std::map<std::string, std::string> settings{{"hostname", without_user(host)}, {"port", "22"}};
  const std::string text = CapturedChild(ssh_command(ssh, {"-G", "--", host})).finish().output;
  for (const std::string_view line : split_lines(text))
    if (const auto words = words_of(line); words.size() > 1) settings[std::string(words[0])] = words[1];
  utsname machine{};
  uname(&machine);
  // Another port or a proxy may lead from one of this machine's addresses to a virtual machine or through a tunnel.
  const bool is_direct =
      settings["port"] == "22" && !settings.contains("proxyjump") && !settings.contains("proxycommand");
  if (is_direct && ascii_lower(settings["hostname"]) == ascii_lower(machine.nodename)) return {std::nullopt, true};
  const auto address = look_up(settings["hostname"]);
  if (!address) return {};
  const Endpoint at = cluster::endpoint_of(*address, 1);
  return {at, is_direct && (is_loopback(at) || address_towards(at, 1) == at)};
}

}  // namespace omig::deploy
