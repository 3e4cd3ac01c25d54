// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/deploy/ssh.h"

#include <sys/utsname.h>

#include <algorithm>
#include <csignal>
#include <cstdio>
#include <deque>
#include <map>

#include "homed/cluster/address.h"
#include "homed/cluster/map_file.h"
#include "lib/base/words.h"
#include "tools/omctl/deploy/ssh_agent.h"

namespace omig::deploy {
namespace {

// `ssh` is a command for the shell, like $GIT_SSH_COMMAND. Several run at once, so none may ask for a password.
Command ssh_command(const std::string& ssh, const Command& arguments) {
  Command command{"sh", "-c", ssh + " -T -o BatchMode=yes -o ConnectTimeout=20 \"$@\"", "ssh"};
  command.insert(command.end(), arguments.begin(), arguments.end());
  return command;
}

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

}  // namespace

void run_tasks(const std::vector<SshTask>& tasks, const std::string& appendix, const TaskDone& done) {
  constexpr size_t kAtOnce = 8;  // sshd drops connections when more than ten are logging in.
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
