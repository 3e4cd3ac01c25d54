// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/notices.h"

#include <algorithm>

namespace omig {
namespace {

Json directed_order(i32 pid, const DirectedSignals& pending) {
  return {{"op", "directed"}, {"pid", pid}, {"tid", pending.tid}, {"mask", pending.mask}};
}

Json scheduling_order(i32 pid, const std::map<pid_t, Scheduling>& threads) {
  Json list = Json::array();
  for (const auto& [tid, s] : threads) list.push_back({{"tid", tid}, {"nice", s.nice}, {"policy", s.policy}});
  return {{"op", "scheduling"}, {"pid", pid}, {"threads", list}};
}

// An older host finds no threads in this order, and so does nothing.
Json limits_order(i32 pid, const UsageLimits& limits) {
  Json order = scheduling_order(pid, {});
  for (const UsageLimit& each : limits)
    order["limits"].push_back({{"resource", each.resource}, {"soft", each.soft}, {"hard", each.hard}});
  return order;
}

awaitable<void> tell_end(Daemon& d, pid_t pid, HostAddress host) {
  constexpr milliseconds kLimit{5'000};
  const Json order = order_of("ended", pid);
  co_await d.callbacks.command(host, order, kLimit);
}

// Most hosts know, and their visits are over. One question to their homed saves a connection to each of those.
awaitable<void> tell_ends_at(Daemon& d, Endpoint node, std::map<pid_t, Token> ended) {
  constexpr milliseconds kKnownBy{300}, kLimit{500};
  asio::steady_timer timer(d.io);
  co_await net::pause(timer, kKnownBy);
  Json question;
  question["op"] = "ended";
  for (const auto& [pid, token] : ended) question["pids"].push_back(pid);
  const auto is_at = [&](const auto& known) { return known.second.entry.endpoint == node; };
  std::string error;
  std::optional<Json> answer;
  if (std::ranges::any_of(d.window.all(), is_at)) answer = co_await d.callers.ask(node, question, kLimit, &error);
  if (answer && answer->contains("pids") && answer->at("pids").is_array())
    for (const Json& pid : answer->at("pids"))
      if (pid.is_number_unsigned()) ended.erase(pid.get<i32>());
  for (const auto& [pid, token] : ended) spawn(d, "telling an end", tell_end(d, pid, {node, token}));
}

bool is_stopped_at(Daemon& d, pid_t pid, const HostAddress& host) {
  const auto it = d.processes.all().find(pid);
  return it != d.processes.all().end() && it->second.stop_told != 0 && it->second.token == host.token;
}

bool runs_again(pid_t pid) {
  const auto stat = read_stat(pid);
  return stat && stat->state != 'T';
}

}  // namespace

awaitable<void> tell_scheduling(Daemon& d, pid_t pid, HostAddress host, std::map<pid_t, Scheduling> threads) {
  constexpr milliseconds kLimit{5'000};
  const Json order = scheduling_order(pid, threads);
  const auto answer = co_await d.callbacks.command(host, order, kLimit);
  // Not told: the next look finds that it differs from what the host knows.
  if (answer && field(*answer, "ok", false)) co_return;
  if (const auto it = d.processes.all().find(pid); it != d.processes.all().end()) it->second.scheduling_told.clear();
}

awaitable<void> tell_limits(Daemon& d, pid_t pid, HostAddress host, UsageLimits limits) {
  constexpr milliseconds kLimit{5'000};
  const Json order = limits_order(pid, limits);
  const auto answer = co_await d.callbacks.command(host, order, kLimit);
  if (answer && field(*answer, "ok", false)) co_return;
  if (const auto it = d.processes.all().find(pid); it != d.processes.all().end()) it->second.limits_told.reset();
}

awaitable<void> tell_directed(Daemon& d, pid_t pid, HostAddress host, DirectedSignals pending) {
  constexpr milliseconds kLimit{5'000};
  const Json order = directed_order(pid, pending);
  co_await d.callbacks.command(host, order, kLimit);  // without an answer: we look again in a moment
  d.directed_told.erase(pending.tid);
}

void tell_ends(Daemon& d, const std::vector<Process>& ended) {
  std::map<Endpoint, std::map<pid_t, Token>> by_node;
  for (const Process& p : ended) by_node[p.host][p.pid] = p.token;
  for (auto& [node, processes] : by_node) spawn(d, "telling ends", tell_ends_at(d, node, std::move(processes)));
}

awaitable<void> tell_stop(Daemon& d, pid_t pid, HostAddress host) {
  constexpr milliseconds kLimit{5'000};
  constexpr milliseconds kAgainAfter{1'000};
  Json stop = order_of("stop", pid);
  stop["continues"] = 0;
  asio::steady_timer timer(d.io);
  for (bool is_first = true;; is_first = false) {
    const auto answer = co_await d.callbacks.command(host, stop, kLimit);
    if (is_first && (!answer || !field(*answer, "ok", false)))
      log("process {} was stopped, but the node that it visits did not confirm that", pid);
    if (answer && !answer->contains("continues")) break;
    // If the process is still stopped after the host has counted its SIGCONTs, the stop is newer than all of them.
    if (answer) stop["continues"] = field<u64>(*answer, "continues", 0);
    // A stopped deputy cannot reconnect after an outage, and its host must know why.
    if (!answer || !is_first) co_await net::pause(timer, kAgainAfter);
    if (!is_stopped_at(d, pid, host) || runs_again(pid)) break;
  }
  // The SIGCONT may have overtaken us on its own way to the guest.
  if (runs_again(pid)) co_await tell_go_on(d, pid, host);
}

// The host lets the guest go on if it was we who had it stopped.
awaitable<void> tell_go_on(Daemon& d, pid_t pid, HostAddress host) {
  constexpr milliseconds kLimit{5'000};
  const Json go_on = order_of("continue", pid);
  co_await d.callbacks.command(host, go_on, kLimit);
  // Stopped again meanwhile: that may have been told before this. The next look tells it once more.
  const auto it = d.processes.all().find(pid);
  if (const auto stat = read_stat(pid); stat && stat->state == 'T' && it != d.processes.all().end())
    it->second.stop_told = 0;
}

}  // namespace omig
