// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/window.h"

#include <algorithm>
#include <charconv>

#include "lib/base/node_name.h"

namespace omig::cluster {

namespace {

constexpr size_t kMostIdentity = 64;

// Fields come from a node that knows the key, which may still be an older or a broken one: everything is checked.
template <class T>
bool take(const nlohmann::json& json, const char* key, T& into, double low, double high) {
  const auto it = json.find(key);
  if (it == json.end() || !it->is_number()) return false;
  const double value = it->get<double>();
  if (!(value >= low && value <= high)) return false;
  into = it->get<T>();
  return true;
}

void add_activity(nlohmann::json& json, const NodeActivity& activity) {
  if (activity.traffic) {
    json["receive_bytes_per_s"] = activity.traffic->receive_bytes_per_s;
    json["transmit_bytes_per_s"] = activity.traffic->transmit_bytes_per_s;
  }
  for (const auto& [id, guests] : activity.guest_homes) json["guest_homes"].push_back({{"id", id}, {"guests", guests}});
  if (activity.remote_admin) json["remote_admin"] = true;
  if (activity.owner_busy) json["owner_busy"] = true;
}

// No decision rests on these fields, so a malformed one is left out and the entry stands.
NodeActivity activity_from(const nlohmann::json& json) {
  NodeActivity activity;
  NodeActivity::Traffic traffic;
  if (take(json, "receive_bytes_per_s", traffic.receive_bytes_per_s, 0, 1e15) &&
      take(json, "transmit_bytes_per_s", traffic.transmit_bytes_per_s, 0, 1e15))
    activity.traffic = traffic;
  if (const auto homes = json.find("guest_homes"); homes != json.end() && homes->is_array()) {
    for (const nlohmann::json& home : *homes) {
      u32 id = 0, guests = 0;
      if (activity.guest_homes.size() == kMaxGuestHomes) break;
      if (take(home, "id", id, 1, 65535) && take(home, "guests", guests, 1, 1e9))
        activity.guest_homes.emplace_back(id, guests);
    }
  }
  activity.remote_admin = field(json, "remote_admin", false);
  activity.owner_busy = field(json, "owner_busy", false);
  return activity;
}

}  // namespace

nlohmann::json to_json(const NodeEntry& e) {
  nlohmann::json json;  // A braced list would first make an array of each pair.
  json["id"] = e.id;
  json["name"] = e.name;
  json["endpoint"] = e.endpoint.text();
  json["version"] = e.versions.newest;
  json["oldest_version"] = e.versions.oldest;
  json["incarnation"] = e.incarnation;
  json["seq"] = e.seq;
  json["cpus"] = e.cpus;
  json["speed"] = e.speed;
  json["runnable"] = e.runnable;
  json["held"] = e.held;
  json["reserved"] = e.reserved;
  json["told"] = e.told;
  json["coming"] = e.coming;
  json["free_bytes"] = e.free_bytes;
  json["total_bytes"] = e.total_bytes;
  json["real_free_bytes"] = e.real_free_bytes;
  json["utilisation"] = e.utilisation;
  json["guests"] = e.guests;
  json["away"] = e.away;
  json["accepts"] = e.accepts;
  json["quiet"] = e.quiet;
  json["identity"] = e.identity;
  add_activity(json, e.activity);
  if (e.processor) json["cpu"] = to_json(*e.processor);
  if (e.protects_guests) json["protect_guests"] = true;
  if (e.is_rootless) json["rootless"] = true;
  if (e.checks_keyed_digests) json["gmac"] = true;
  return json;
}

std::optional<NodeEntry> entry_from_json(const nlohmann::json& json) {
  if (!json.is_object()) return std::nullopt;
  NodeEntry e;
  constexpr double kBig = 1e18;
  if (!take(json, "id", e.id, 1, 65535) || !take(json, "version", e.versions.newest, 0, 1e9) ||
      !take(json, "incarnation", e.incarnation, 0, kBig) || !take(json, "seq", e.seq, 0, kBig) ||
      !take(json, "cpus", e.cpus, 1e-3, 1e5) || !take(json, "speed", e.speed, 1e-3, 1e4) ||
      !take(json, "runnable", e.runnable, 0, 1e7) || !take(json, "held", e.held, 0, 1e7) ||
      !take(json, "reserved", e.reserved, 0, 1e7) || !take(json, "told", e.told, 0, 1e12) ||
      !take(json, "coming", e.coming, 0, 1e7) || !take(json, "free_bytes", e.free_bytes, 0, kBig) ||
      !take(json, "total_bytes", e.total_bytes, 0, kBig) ||
      !take(json, "real_free_bytes", e.real_free_bytes, 0, kBig) || !take(json, "utilisation", e.utilisation, 0, 1) ||
      !take(json, "guests", e.guests, 0, 1e9) || !take(json, "away", e.away, 0, 1e9))
    return std::nullopt;
  if (!json.contains("oldest_version"))
    e.versions.oldest = e.versions.newest;
  else if (!take(json, "oldest_version", e.versions.oldest, 0, e.versions.newest))
    return std::nullopt;
  const auto name = json.find("name");
  const auto endpoint = json.find("endpoint");
  const auto accepts = json.find("accepts"), quiet = json.find("quiet"), identity = json.find("identity");
  if (name == json.end() || !name->is_string() || endpoint == json.end() || !endpoint->is_string() ||
      accepts == json.end() || !accepts->is_boolean() || quiet == json.end() || !quiet->is_boolean() ||
      identity == json.end() || !identity->is_string() ||
      identity->get_ref<const std::string&>().size() > kMostIdentity)
    return std::nullopt;
  e.name = name->get<std::string>();
  // The engine prints this name on a program's terminal, and has no means to escape it.
  if (e.name.empty() || e.name != printable(e.name, kMaxNodeNameBytes)) return std::nullopt;
  const auto parsed = Endpoint::parse(endpoint->get_ref<const std::string&>());
  if (!parsed) return std::nullopt;
  e.endpoint = *parsed;
  e.accepts = accepts->get<bool>();
  e.quiet = quiet->get<bool>();
  e.identity = identity->get<std::string>();
  e.activity = activity_from(json);
  if (const auto cpu = json.find("cpu"); cpu != json.end()) e.processor = processor_from_json(*cpu);
  e.protects_guests = field(json, "protect_guests", false);
  e.is_rootless = field(json, "rootless", false);
  e.checks_keyed_digests = field(json, "gmac", false);
  return e;
}

const NodeEntry* Window::conflict(const NodeEntry& entry, i64 now_ms) const {
  for (const auto& [id, seen] : news_.all()) {
    const bool has_moved = is_same_node(seen.entry, entry) &&
                           std::tie(entry.incarnation, entry.seq) > std::tie(seen.entry.incarnation, seen.entry.seq);
    if (has_moved) continue;
    const bool same_place = seen.entry.endpoint == entry.endpoint;
    if (!same_place && (id == entry.id || seen.entry.name == entry.name) && seen.alive(now_ms)) return &seen.entry;
  }
  return nullptr;
}

bool Window::merge(const NodeEntry& entry, i64 age_ms, i64 now_ms) {
  return conflict(entry, now_ms) == nullptr && news_.merge(entry, age_ms, now_ms);
}

void Window::renew(u32 id, u64 seq, i64 produced_ms) {
  Seen* const seen = news_.find(id);
  if (seen == nullptr) return;
  seen->entry.seq = seq;
  seen->produced_ms = std::max(seen->produced_ms, produced_ms);
  seen->suspected = false;
}

nlohmann::json Window::to_json(i64 now_ms, size_t max_entries) const {
  std::vector<u32> ids;
  for (const Seen* seen : news_.freshest(max_entries)) ids.push_back(seen->entry.id);
  return to_json(now_ms, ids);
}

nlohmann::json Window::to_json(i64 now_ms, std::span<const u32> ids) const {
  nlohmann::json list = nlohmann::json::array();
  for (const u32 id : ids) {
    const Seen* const seen = find(id);
    if (seen == nullptr) continue;
    list.push_back(cluster::to_json(seen->entry));
    list.back()["age_ms"] = now_ms - seen->produced_ms;
  }
  return list;
}

const Seen* Window::find(const std::string& name_or_id) const {
  const std::string name = short_node_name(name_or_id);
  for (const auto& [id, seen] : news_.all())
    if (seen.entry.name == name) return &seen;
  u32 id = 0;
  const char* const end = name_or_id.data() + name_or_id.size();
  const auto [next, code] = std::from_chars(name_or_id.data(), end, id);
  return code == std::errc{} && next == end ? find(id) : nullptr;
}

}  // namespace omig::cluster
