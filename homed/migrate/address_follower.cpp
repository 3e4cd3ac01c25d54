// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/address_follower.h"

#include <map>

namespace omig {
namespace {

// Only a host that has the visit's token can answer.
awaitable<bool> does_host_answer(asio::io_context& io, HostAddress host, pid_t pid) {
  constexpr milliseconds kTimeout{2'000};
  HostLine line(io.get_executor(), host);
  const Json order = order_of("list", pid);
  const std::optional<Json> answer = co_await line.ask(order, kTimeout);
  co_return answer.has_value();
}

}  // namespace

void AddressFollower::review() {
  std::map<std::string, std::set<Endpoint>> in_use;
  for (const auto& [pid, process] : d_.processes.all())
    if (process.where == Where::away) in_use[process.node].insert(process.host);
  for (const auto& [node, endpoints] : in_use) {
    const cluster::Seen* const seen = d_.window.find(node);
    if (seen == nullptr && node != d_.config.name) continue;
    const Endpoint announced = seen != nullptr ? seen->entry.endpoint : d_.config.listen;
    if (endpoints != std::set{announced} && nodes_in_work_.insert(node).second)
      spawn(d_, "following a node's address", follow(node, announced));
  }
}

// Any member can spread an address, so it counts only if the host answers there.
awaitable<void> AddressFollower::follow(std::string node, Endpoint announced) {
  std::map<pid_t, Token> outdated;
  for (const auto& [pid, process] : d_.processes.all())
    if (process.where == Where::away && process.node == node && process.host != announced)
      outdated[pid] = process.token;
  for (const auto& [pid, token] : outdated) {
    const HostAddress host{announced, token};
    if (!co_await does_host_answer(d_.io, host, pid)) continue;
    const auto process = d_.processes.all().find(pid);
    // A move writes to the anchor too.
    if (process == d_.processes.all().end() || d_.moving.contains({d_.config.name, pid})) continue;
    if (d_.onlooker.ask({.look = Look::set_host, .pid = pid, .host = announced, .token = token}) != "1") continue;
    log("process {} now reaches {} at {}", pid, node, announced.text());
    process->second.idle_at_cpu_ns.reset();  // The next scan reads its anchor again.
  }
  nodes_in_work_.erase(node);
}

}  // namespace omig
