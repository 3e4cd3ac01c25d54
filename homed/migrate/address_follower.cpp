// SPDX-License-Identifier: Apache-2.0
#include "homed/migrate/address_follower.h"

#include <map>
#include <vector>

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

// Any member can spread an address. So it counts only if the host answers there, and no longer at the former one.
awaitable<void> AddressFollower::follow(std::string node, Endpoint announced) {
  std::map<pid_t, HostAddress> outdated;
  for (const auto& [pid, process] : d_.processes.all())
    if (process.where == Where::away && process.node == node && process.host != announced)
      outdated[pid] = {process.host, process.token};
  std::map<Endpoint, bool> is_given_up;  // Each former address is tried once, because its silence takes seconds.
  for (const auto& [pid, former] : outdated) {
    if (is_given_up.contains(former.at) && !is_given_up.at(former.at)) continue;
    const HostAddress present{announced, former.token};
    if (!co_await does_host_answer(d_.io, present, pid)) continue;
    if (!is_given_up.contains(former.at)) {
      const bool answers = co_await does_host_answer(d_.io, former, pid);
      is_given_up[former.at] = !answers;
      if (answers) continue;
    }
    if (d_.onlooker.ask({.look = Look::set_host, .pid = pid, .host = announced, .token = former.token}) != "1")
      continue;
    log("process {} now reaches {} at {} instead of {}", pid, node, announced.text(), former.at.text());
    if (const auto process = d_.processes.all().find(pid); process != d_.processes.all().end())
      process->second.idle_at_cpu_ns.reset();  // The next scan reads its anchor again.
  }
  nodes_in_work_.erase(node);
}

}  // namespace omig
