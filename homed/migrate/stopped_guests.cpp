// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/stopped_guests.h"

#include <sys/syscall.h>

#include <csignal>

#include "homed/cluster/secure.h"
#include "homed/migrate/moves.h"
#include "lib/os/pidfd.h"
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

// The deputy of a killed guest must run until it has noticed. It then ends, or goes on from its checkpoint.
awaitable<void> await_loss_and_stop(Daemon& d, pid_t pid, Fd process) {
  constexpr int kLooks = 200;
  asio::steady_timer timer(d.io);
  for (int looks = 0; looks < kLooks; ++looks) {
    const Process* const p = d.processes.look_at(pid, now_ms());
    if (p == nullptr || p->where == Where::home) break;
    co_await net::pause(timer, milliseconds(50));
  }
  send_signal(process, SIGSTOP);
}

Json recall_stopped(Daemon& d, Moves& moves, const Peer& peer, pid_t pid, bool is_killed) {
  Fd process = pidfd_of(pid);
  const Process* const p = process ? d.processes.look_at(pid, now_ms()) : nullptr;
  const cluster::Seen* const visited = p != nullptr && p->where == Where::away ? d.window.find(p->node) : nullptr;
  if (visited == nullptr || visited->entry.identity != peer.fingerprint)
    return refusal(fmt::format("process {} is no guest of the node that asks", pid));
  if (read_stat(pid).value_or(ProcStat()).state != 'T' || !send_signal(process, SIGCONT))
    return refusal(fmt::format("process {} is not stopped, or cannot be continued", pid));
  log("process {} is continued for a moment, because {} {}", pid, p->node,
      is_killed ? "has killed its guest" : "expels its stopped guests");
  spawn(
      d, "recalling a stopped process",
      is_killed ? await_loss_and_stop(d, pid, std::move(process)) : recall_and_stop(d, moves, pid, std::move(process)));
  return {{"ok", true}};
}

awaitable<bool> ask_home(Daemon& d, Moves& moves, VisitorKey guest, bool is_killed) {
  const cluster::Seen* const home = d.window.find(guest.home);
  if (home == nullptr) co_return false;
  const Json request{{"op", kOperation}, {"pid", guest.pid}, {"killed", is_killed}};
  const std::optional<Json> answer = co_await moves.ask(home->entry.id, request);
  co_return answer.transform([](const Json& each) { return field(each, "ok", false); }).value_or(false);
}

awaitable<void> report_kill(Daemon& d, Moves& moves, VisitorKey guest) {
  co_await ask_home(d, moves, std::move(guest), true);
}

}  // namespace

void serve_stopped_guests(Daemon& d, Moves& moves) {
  d.peer_operations[kOperation] = [&d, &moves](const Peer& peer, const Json& request) {
    return recall_stopped(d, moves, peer, field<pid_t>(request, "pid", 0), field(request, "killed", false));
  };
  d.hooks.kill_visit = [&d, &moves](pid_t visit) {
    std::vector<VisitorKey> killed = d.visitors.end_visit(visit);
    // Only its home knows for sure whether a guest is stopped.
    for (const VisitorKey& guest : killed) spawn(d, "reporting a killed guest", report_kill(d, moves, guest));
    return killed;
  };
}

awaitable<bool> ask_home_to_continue(Daemon& d, Moves& moves, VisitorKey guest) {
  return ask_home(d, moves, std::move(guest), false);
}

}  // namespace omig
