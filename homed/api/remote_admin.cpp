// SPDX-License-Identifier: Apache-2.0
#include "homed/api/remote_admin.h"

#include "homed/api/node_handlers.h"
#include "homed/node/settings.h"
#include "lib/base/printable.h"

namespace omig::api {
namespace {

// A setting that runs a command, opens a port or names a receiver must never be listed here.
bool may_be_set_remotely(std::string_view name) {
  constexpr auto kNames = std::to_array<std::string_view>(
      {"balance", "block", "cache", "cpu_baseline", "decay", "gateways", "lstay", "mixed_cpus", "mptcp", "patience",
       "policy", "protect", "protect_guests", "quiet", "speed", "stay"});
  return std::ranges::count(kNames, name) > 0 || std::ranges::count(kLimits, name, &LimitName::name) > 0;
}

}  // namespace

RemoteAdmin::RemoteAdmin(Daemon& daemon, Moves& moves, Peers& peers, Members& members)
    : d_(daemon), moves_(moves), peers_(peers), members_(members) {
  d_.peer_operations["administer"] = [this](const Peer&, const Json& order) { return obey(order); };
}

awaitable<Json> RemoteAdmin::ask(const Request& request) {
  const std::string node = text_field(request.body, "node");
  const MoveResult reachable = moves_.reachable(node);
  if (!reachable.ok) co_return reachable.to_json();
  Json order;
  order["op"] = "administer";
  order["action"] = text_field(request.body, "action");
  if (request.body.contains("settings")) order["settings"] = request.body["settings"];
  order["by"] = d_.config.name;
  const std::optional<Json> answer = co_await moves_.ask(d_.window.find(node)->entry.id, std::move(order));
  co_return answer ? *answer
                   : refuse(ErrorCode::node_down,
                            fmt::format("node {} does not answer; check that homed runs there", reachable.node));
}

Json RemoteAdmin::obey(const Json& order) {
  const std::string action = text_field(order, "action");
  if (!d_.settings.remote_admin)
    return refuse(
        ErrorCode::not_permitted,
        fmt::format("{} takes no orders from other nodes; run `omctl set remote_admin on` there to allow them",
                    d_.config.name));
  if (action != "block" && action != "unblock" && action != "drain" && action != "set")
    return refuse(ErrorCode::invalid, "the action must be block, unblock, drain or set");
  if (members_.emptying())
    return refuse(ErrorCode::busy, "busy: another command is changing that node's cluster; try again");
  Request request;
  request.body = action == "set" ? order.value("settings", Json()) : Json{{"block", action != "unblock"}};
  if (!request.body.is_object()) return refuse(ErrorCode::invalid, "the action set needs an object of settings");
  const Json all_before = answer_settings(d_, false)["settings"];
  // The remaining settings are none of the other node's business.
  Json reply{{"ok", true}, {"node", d_.config.name}};
  for (const auto& [name, value] : request.body.items()) {
    if (!may_be_set_remotely(name))
      return refuse(ErrorCode::not_permitted, fmt::format("{} can be set only on the node itself", name));
    if (action == "set") reply["previous"][name] = all_before.value(name, Json());
  }
  Json answer = set_settings(d_, peers_, request);
  if (!field(answer, "ok", false)) return answer;
  log("{}, as ordered by {}", action, printable(text_field(order, "by"), 31));
  if (action == "drain" && !std::exchange(is_draining_, true)) spawn(d_, "draining", drain_guests());
  return reply;
}

awaitable<void> RemoteAdmin::drain_guests() {
  Listener nobody(nullptr);
  co_await empty(d_, moves_, nobody, Emptied::guests);
  is_draining_ = false;
}

}  // namespace omig::api
