// SPDX-License-Identifier: Apache-2.0
#include "lib/monitor/timeline.h"

#include <algorithm>

#include "lib/base/fields.h"
#include "lib/base/printable.h"

namespace omig::monitor {
namespace {

Stay stay_from(const nlohmann::json& json) {
  Stay stay;
  stay.id = field<u64>(json, "id", 0);
  stay.home = text_field(json, "home");
  stay.pid = field<i32>(json, "pid", 0);
  stay.start_ticks = field<u64>(json, "start_ticks", 0);
  if (json.contains("uid")) stay.uid = field<uid_t>(json, "uid", 0);
  stay.command = text_field(json, "command");
  stay.node = text_field(json, "node");
  stay.from = text_field(json, "from");
  stay.cause = text_field(json, "cause");
  stay.reason = text_field(json, "reason");
  if (json.contains("freeze_ms")) stay.freeze_ms = field(json, "freeze_ms", 0.0);
  stay.began_ms = field<i64>(json, "began_ms", 0);
  stay.ended_ms = field<i64>(json, "ended_ms", 0);
  stay.lost = field(json, "lost", false);
  return stay;
}

std::string record_text(const nlohmann::json& json) {
  return json.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
}

}  // namespace

nlohmann::json to_json(const Stay& stay) {
  nlohmann::json json{
      {"id", stay.id},           {"home", stay.home}, {"pid", stay.pid},     {"start_ticks", stay.start_ticks},
      {"command", stay.command}, {"node", stay.node}, {"cause", stay.cause}, {"began_ms", stay.began_ms}};
  if (stay.uid) json["uid"] = *stay.uid;
  if (!stay.from.empty()) json["from"] = stay.from;
  if (!stay.reason.empty()) json["reason"] = stay.reason;
  if (stay.freeze_ms) json["freeze_ms"] = *stay.freeze_ms;
  if (stay.ended_ms != 0) json["ended_ms"] = stay.ended_ms;
  if (stay.lost) json["lost"] = true;
  return json;
}

void Timeline::load() {
  for (const std::string& record : log_.read()) {
    const nlohmann::json json = json_from(record);
    const Stay stay = stay_from(json);
    last_id_ = std::max(last_id_, stay.id);
    if (field(json, "erased", false))
      stays_.erase(stay.id);
    else if (stay.id != 0)
      keep(stay);
  }
}

// The oldest stay that has ended makes room, so that a burst of short programs does not displace running ones.
void Timeline::keep(const Stay& stay) {
  stays_[stay.id] = stay;
  if (stays_.size() <= kMaxStays) return;
  const auto ended = std::ranges::find_if(stays_, [](const auto& each) { return each.second.ended_ms != 0; });
  stays_.erase(ended == stays_.end() ? stays_.begin() : ended);
}

void Timeline::put(Stay& stay) {
  constexpr size_t kMaxCommandBytes = 160, kMaxReasonBytes = 240;
  if (stay.id == 0) stay.id = ++last_id_;
  stay.command = printable(stay.command, kMaxCommandBytes);
  stay.reason = printable(stay.reason, kMaxReasonBytes);
  keep(stay);
  write(to_json(stay));
}

void Timeline::erase(u64 id) {
  if (stays_.erase(id) != 0) write({{"id", id}, {"erased", true}});
}

void Timeline::write(const nlohmann::json& record) {
  log_.append(record_text(record));
  if (!log_.needs_rewrite(kMaxStays)) return;
  std::vector<std::string> records;
  records.reserve(stays_.size());
  for (const auto& [id, stay] : stays_) records.push_back(record_text(to_json(stay)));
  log_.rewrite(records);
}

}  // namespace omig::monitor
