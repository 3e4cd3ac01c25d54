// SPDX-License-Identifier: Apache-2.0
#include "lib/monitor/roster.h"

#include <algorithm>

namespace omig::monitor {
namespace {

// News of this age are about to be forgotten by gossip, on some nodes a little later than on others.
constexpr i64 kExpiring_ms = cluster::kForgetAfter_ms - 30'000;

}  // namespace

void Roster::load() {
  for (const std::string& record : log_.read()) {
    const nlohmann::json json = json_from(record);
    const std::string state = text_field(json, "state");
    Member member;
    member.entry.id = field<u32>(json, "id", 0);
    member.entry.name = text_field(json, "name");
    member.entry.endpoint = Endpoint::parse(text_field(json, "endpoint")).value_or(Endpoint());
    member.entry.identity = text_field(json, "identity");
    if (state != "up") member.state = state == "lost" ? Member::State::lost : Member::State::forgotten;
    member.silent_since_ms = field<i64>(json, "silent_since_ms", 0);
    if (member.entry.id == 0) continue;
    cluster_ = text_field(json, "cluster");
    members_[member.entry.name] = member;
  }
}

void Roster::save() {
  std::vector<std::string> records;
  for (const auto& [name, member] : members_) {
    const bool is_lost = member.state == Member::State::lost;
    const nlohmann::json json{{"cluster", cluster_},
                              {"id", member.entry.id},
                              {"name", name},
                              {"endpoint", member.entry.endpoint.text()},
                              {"identity", member.entry.identity},
                              {"state", member.state == Member::State::up ? "up" : (is_lost ? "lost" : "forgotten")},
                              {"silent_since_ms", member.silent_since_ms}};
    records.push_back(json.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace));
  }
  log_.rewrite(records);
  saved_ms_ = updated_ms_;
  changed_ = false;
}

// Only the age of a node's news counts. A single unanswered request makes the scheduler avoid a node, but is no alarm.
void Roster::follow_listed(const cluster::Seen& seen, const Moment& moment, std::vector<Member>* changes) {
  const i64 age_ms = moment.now_ms - seen.produced_ms;
  const bool is_up = age_ms <= cluster::kAliveFor_ms;
  if (age_ms >= kExpiring_ms && !members_.contains(seen.entry.name)) return;
  const auto [it, is_new] = members_.try_emplace(seen.entry.name);
  Member& member = it->second;
  cluster::NodeEntry& entry = member.entry;
  member.heard_ms = seen.produced_ms;
  if (is_new || entry.id != seen.entry.id || entry.endpoint != seen.entry.endpoint ||
      entry.identity != seen.entry.identity) {
    entry.id = seen.entry.id;
    entry.name = seen.entry.name;
    entry.endpoint = seen.entry.endpoint;
    entry.identity = seen.entry.identity;
    changed_ = true;
  }
  const Member::State before = member.state;
  if (is_up) {
    member.state = Member::State::up;
  } else if (before == Member::State::up && (is_new || moment.now_ms >= trusted_from_ms_)) {
    member.state = Member::State::lost;
    member.silent_since_ms = moment.wall_ms - age_ms;
  }
  if (member.state == before) return;
  changed_ = true;
  if (!is_new && before != Member::State::forgotten) changes->push_back(member);
}

// A node that vanishes from gossip before its news have expired has left, was revoked, or is not in a new map.
bool Roster::is_gone(const Member& member, const cluster::Window& window, const Moment& moment) const {
  if (member.heard_ms && moment.now_ms - *member.heard_ms < kExpiring_ms) return true;
  if (member.heard_ms && member.state == Member::State::forgotten) return true;
  const auto has_its_place = [&](const auto& other) {
    return other.second.entry.id == member.entry.id || other.second.entry.endpoint == member.entry.endpoint;
  };
  return !moment.belongs(member.entry) || std::ranges::any_of(window.all(), has_its_place);
}

std::vector<Member> Roster::update(const cluster::Window& window, const Moment& moment) {
  // If this node has stood still, all news are old through no fault of the others.
  constexpr i64 kStall_ms = 5'000;
  if (!started_ms_) started_ms_ = moment.now_ms;
  if (moment.now_ms - std::exchange(updated_ms_, moment.now_ms) > kStall_ms)
    trusted_from_ms_ = moment.now_ms + kStall_ms;
  if (std::exchange(cluster_, moment.cluster) != moment.cluster && !members_.empty()) {
    members_.clear();
    changed_ = true;
  }
  std::vector<Member> changes;
  for (const auto& [id, seen] : window.all()) follow_listed(seen, moment, &changes);
  for (auto it = members_.begin(); it != members_.end();) {
    Member& member = it->second;
    const cluster::Seen* const listed = window.find(member.entry.id);
    if (listed == nullptr || listed->entry.name != it->first) {
      if (is_gone(member, window, moment)) {
        it = members_.erase(it);
        changed_ = true;
        continue;
      }
      member.heard_ms.reset();
      const bool has_waited = moment.now_ms - *started_ms_ > kStartGrace_ms && moment.now_ms >= trusted_from_ms_;
      if (member.state == Member::State::up && has_waited) {
        member.state = Member::State::lost;
        member.silent_since_ms = moment.wall_ms - kStartGrace_ms;
        changes.push_back(member);
        changed_ = true;
      }
    }
    ++it;
  }
  // While a large cluster comes up, each second brings new members.
  constexpr size_t kSavedPerSecond = 16;
  const auto pause_ms = static_cast<i64>(1'000 * std::min<size_t>(members_.size() / kSavedPerSecond, 30));
  if (changed_ && (!changes.empty() || moment.now_ms - saved_ms_ >= pause_ms)) save();
  return changes;
}

bool Roster::forget(const std::string& node) {
  const auto it = std::ranges::find_if(members_, [&](const auto& each) {
    const bool is_meant = each.first == node || std::to_string(each.second.entry.id) == node;
    return is_meant && each.second.state == Member::State::lost;
  });
  if (it == members_.end()) return false;
  // While gossip still lists the node, it has to be remembered as forgotten.
  if (it->second.heard_ms)
    it->second.state = Member::State::forgotten;
  else
    members_.erase(it);
  save();
  return true;
}

}  // namespace omig::monitor
