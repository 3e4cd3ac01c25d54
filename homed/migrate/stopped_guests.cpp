// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/stopped_guests.h"

#include <sys/syscall.h>

#include <csignal>

#include "homed/cluster/secure.h"
#include "homed/migrate/moves.h"
#include "lib/os/proc.h"

namespace omig {
namespace {

constexpr const char* kOperation = "recall_stopped";

bool send_signal(const Fd& process, int signal) {
  return syscall(SYS_pidfd_send_signal, process.get(), signal, nullptr, 0) == 0;
}

// The order to go home may overtake the SIGCONT. The visited node tries too, and its move takes as long as it needs.
awaitable<void> recall_and_stop(Daemon& d, Moves& moves, pid_t pid, Fd process) {
  constexpr int kTries = 20;
  const VisitorKey key{d.config.name, pid};
  asio::steady_timer timer(d.io);
  for (int tries = 0; tries < kTries;) {
    const MoveResult result = co_await moves.send_home(key);
    if (result.ok || !(result.busy() || result.code == ErrorCode::stopped)) break;
    const Process* const p = d.processes.look_at(pid, now_ms());
    if (p == nullptr || p->where != Where::returning) ++tries;
    co_await net::pause(timer, milliseconds(50));
  }
  send_signal(process, SIGSTOP);
}

Json recall_stopped(Daemon& d, Moves& moves, const Peer& peer, pid_t pid) {
  Fd process(static_cast<int>(syscall(SYS_pidfd_open, pid, 0)));
  const Process* const p = process ? d.processes.look_at(pid, now_ms()) : nullptr;
  const cluster::Seen* const visited = p != nullptr && p->where == Where::away ? d.window.find(p->node) : nullptr;
  if (visited == nullptr || visited->entry.identity != peer.fingerprint)
    return refusal(fmt::format("process {} is no guest of the node that asks", pid));
  if (read_stat(pid).value_or(ProcStat()).state != 'T' || !send_signal(process, SIGCONT))
    return refusal(fmt::format("process {} is not stopped, or cannot be continued", pid));
  log("process {} is continued until it is home, because {} expels its stopped guests", pid, p->node);
  spawn(d, "recalling a stopped process", recall_and_stop(d, moves, pid, std::move(process)));
  return {{"ok", true}};
}

}  // namespace

void serve_stopped_guests(Daemon& d, Moves& moves) {
  d.peer_operations[kOperation] = [&d, &moves](const Peer& peer, const Json& request) {
    return recall_stopped(d, moves, peer, field<pid_t>(request, "pid", 0));
  };
}

awaitable<bool> ask_home_to_continue(Daemon& d, Moves& moves, VisitorKey guest) {
  const cluster::Seen* const home = d.window.find(guest.home);
  if (home == nullptr) co_return false;
  const Json request{{"op", kOperation}, {"pid", guest.pid}};
  const std::optional<Json> answer = co_await moves.ask(home->entry.id, request);
  co_return answer.transform([](const Json& each) { return field(each, "ok", false); }).value_or(false);
}

std::vector<VisitorKey> kill_visit(Daemon& d, Moves& moves, pid_t visit) {
  const auto wake = [](Daemon& daemon, Moves& asker, VisitorKey guest) -> awaitable<void> {
    co_await ask_home_to_continue(daemon, asker, std::move(guest));
  };
  for (const auto& [key, guest] : d.visitors.all())
    if (guest.visit == visit && guest.is_stopped) spawn(d, "reporting a killed guest", wake(d, moves, key));
  return d.visitors.end_visit(visit);
}

}  // namespace omig
