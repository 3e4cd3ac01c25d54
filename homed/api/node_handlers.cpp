// SPDX-License-Identifier: Apache-2.0
#include "homed/api/node_handlers.h"

#include <unistd.h>

#include <utility>

#include "homed/cluster/address.h"
#include "homed/node/io_uring_use.h"
#include "homed/node/settings.h"

namespace omig::api {

namespace {

Json describe_node(const Daemon& d, const cluster::NodeEntry& entry, i64 age_ms, const char* state) {
  Json node = cluster::to_json(entry);
  for (const char* between_daemons : {"cpu", "rootless"}) node.erase(between_daemons);
  node["state"] = state;
  node["age_ms"] = age_ms;
  node["self"] = entry.id == d.config.id;
  if (const cluster::Link* link = d.links.find(entry.id)) {
    if (link->rtt_s > 0) node["rtt_ms"] = link->rtt_s * 1000;
    if (link->bytes_per_s > 0) node["bytes_per_s"] = link->bytes_per_s;
  }
  if (entry.id == d.config.id) {
    node["policy"] = d.config.policy->name;
    node["quiet"] = d.settings.quiet;
    node["stay"] = d.settings.stay;
    node["lstay"] = d.settings.lstay;
    if (!has_address(d.config.bound.value_or(d.config.listen))) node["address_lost"] = true;
  }
  return node;
}

const char* state_name(const Daemon& d, const cluster::Seen& node) {
  if (!node.alive(now_ms())) return "down";
  if (!node.entry.versions.meet(wire::kSpoken)) return "version mismatch";
  return speaks_with_us(d, node.entry) ? "up" : "unreachable";
}

// A value that is not a number comes out as too large.
std::optional<std::chrono::seconds> kill_after_in(const Json& body) {
  if (!body.contains("kill_after_s")) return std::nullopt;
  return std::chrono::seconds(field<u32>(body, "kill_after_s", ~0U));
}

}  // namespace

Json ping(const Daemon& d) {
  return {{"ok", true},      {"node", d.config.name},     {"id", d.config.id},
          {"pid", getpid()}, {"version", wire::kVersion}, {"io_uring", io_uring_use()}};
}

Json list_nodes(Daemon& d, const Peers& peers) {
  Json nodes = Json::array();
  nodes.push_back(describe_node(d, own_entry(d), 0, "up"));
  if (peers.membership().form == cluster::Form::alone) nodes.back()["left"] = true;
  for (const auto& [id, seen] : d.window.all())
    nodes.push_back(describe_node(d, seen.entry, now_ms() - seen.produced_ms, state_name(d, seen)));
  Json problems = Json::array();
  for (const auto& [endpoint, problem] : d.problems) {
    if (problem.text.empty()) continue;
    problems.push_back({{"endpoint", endpoint.text()}, {"problem", problem.text}});
    if (problem.is_refusal) problems.back()["refuses"] = true;
  }
  Json answer{{"ok", true}, {"node", d.config.name}, {"nodes", std::move(nodes)}, {"problems", std::move(problems)}};
  d.hooks.nodes_listed(answer);
  return answer;
}

Json guest_totals(const Daemon& d) {
  Json answer = to_json(d.visitors.totals());
  answer["ok"] = true;
  return answer;
}

Json set_policy(Daemon& d, const Request& request) {
  const std::string name = text_field(request.body, "name");
  const cluster::Policy* policy = cluster::policy_named(name);
  if (policy == nullptr)
    return refuse(ErrorCode::invalid, fmt::format("there is no policy {}; choose one of {}", name, policy_names()));
  if (policy != d.config.policy) log("policy {} instead of {}", policy->name, d.config.policy->name);
  d.config.policy = policy;
  return {{"ok", true}, {"policy", policy->name}};
}

Json set_settings(Daemon& d, Peers& peers, const Request& request) {
  Json answer = change_settings(d, request.body);
  peers.hurry();
  return answer;
}

std::optional<Json> check_kill_after(const Request& request) {
  if (kill_after_in(request.body).value_or(kLatestKill) <= kLatestKill) return std::nullopt;
  return refuse(ErrorCode::invalid, fmt::format("kill_after_s must be 0 to {} seconds", kLatestKill.count()));
}

awaitable<Json> drain(Daemon& d, Moves& moves, Peers& peers, Emptied what, const Request& request) {
  Settings wanted = d.settings;
  (what == Emptied::own ? wanted.lstay : wanted.block) = true;
  if (const std::string wrong = keep_settings(d, wanted); !wrong.empty()) co_return refuse(ErrorCode::failed, wrong);
  peers.hurry();  // Otherwise the other nodes would go on choosing this one for a second.
  const auto kill_after = what == Emptied::guests ? kill_after_in(request.body) : std::nullopt;
  Listener listener = progress_of(request);
  const bool includes_stopped = what == Emptied::guests && field(request.body, "include_stopped", false);
  Json answer =
      co_await empty(d, moves, listener, what, kill_after, includes_stopped ? StoppedGuests::go : StoppedGuests::stay);
  if (!d.settings_not_stored.empty()) answer["not_stored"] = d.settings_not_stored;
  co_return answer;
}

Listener progress_of(const Request& request) {
  return Listener(field(request.body, "progress", false) ? request.send_interim : nullptr);
}

}  // namespace omig::api
