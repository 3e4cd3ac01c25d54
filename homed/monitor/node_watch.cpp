// SPDX-License-Identifier: Apache-2.0
#include "homed/monitor/node_watch.h"

#include <algorithm>

#include "lib/base/node_name.h"

namespace omig::monitor {
namespace {

Sample sample_of(const cluster::NodeEntry& node) {
  const auto permille = [](double share) { return static_cast<u16>(std::lround(1000 * std::clamp(share, 0.0, 1.0))); };
  const double free_share = static_cast<double>(node.free_bytes) / std::max(1.0, static_cast<double>(node.total_bytes));
  const auto traffic = node.activity.traffic.value_or(cluster::NodeActivity::Traffic());
  return {static_cast<u16>(node.id),
          static_cast<u16>(std::min<u32>(node.guests, 0xffff)),
          permille(node.utilisation),
          permille(1 - free_share),
          static_cast<float>(node.runnable),
          static_cast<float>(traffic.receive_bytes_per_s),
          static_cast<float>(traffic.transmit_bytes_per_s)};
}

}  // namespace

void NodeWatch::load() {
  roster_.load();
  history_.load();
}

void NodeWatch::review() {
  constexpr i64 kEvery_ms = 1'000;
  const i64 elapsed_ms = now_ms() - reviewed_ms_;
  if (now_ms() < tick_after(reviewed_ms_, kEvery_ms)) return;
  reviewed_ms_ += elapsed_ms;
  publish_traffic(elapsed_ms);
  publish_guest_homes();
  record_load();
  report_changes();
  keep_trying_lost();
}

void NodeWatch::publish_traffic(i64 elapsed_ms) {
  const std::optional<InterfaceCounters> before = std::exchange(counters_, network_.read(d_.config.listen));
  d_.activity.traffic.reset();
  if (!before || !counters_ || before->device != counters_->device) return;
  const auto rate = [&](u64 now, u64 then) {
    return (now - std::min(now, then)) * 1000 / static_cast<u64>(elapsed_ms);
  };
  d_.activity.traffic = {rate(counters_->received_bytes, before->received_bytes),
                         rate(counters_->transmitted_bytes, before->transmitted_bytes)};
}

void NodeWatch::publish_guest_homes() {
  std::map<std::string, u32> counts;
  for (const auto& [key, guest] : d_.visitors.all())
    if (guest.job.disclosure >= cluster::kDiscloseNumber) ++counts[key.home];
  auto& homes = d_.activity.guest_homes;
  homes.clear();
  for (const auto& [name, count] : counts)
    if (const cluster::Seen* home = d_.window.find(name)) homes.emplace_back(home->entry.id, count);
  std::ranges::stable_sort(homes, std::greater(), &std::pair<u32, u32>::second);
  homes.resize(std::min(homes.size(), cluster::kMaxGuestHomes));
}

void NodeWatch::record_load() {
  Row row{wall_clock_ms() / 1000, {sample_of(own_entry(d_))}};
  for (const auto& [id, seen] : d_.window.all())
    if (seen.alive(reviewed_ms_)) row.samples.push_back(sample_of(seen.entry));
  history_.add(row);
}

void NodeWatch::report_changes() {
  const auto belongs = [&](const cluster::NodeEntry& node) {
    return cluster::admits(peers_.membership(), node) && !d_.credentials.revoked(node.identity);
  };
  for (const Member& member :
       roster_.update(d_.window, {now_ms(), wall_clock_ms(), d_.credentials.cluster(), belongs})) {
    const cluster::NodeEntry& node = member.entry;
    const Json details{{"node", node.name},
                       {"id", node.id},
                       {"endpoint", node.endpoint.text()},
                       {"silent_since_ms", member.silent_since_ms}};
    const i64 silent_s = (wall_clock_ms() - member.silent_since_ms) / 1000;
    if (member.state == Member::State::up)
      notifier_.notify("node_back", fmt::format("node {} is back after {} s", node.name, silent_s), details);
    else
      notifier_.notify(
          "node_lost",
          fmt::format("node {} is lost: {} has had no news of it for {} s", node.name, d_.config.name, silent_s),
          details);
  }
}

void NodeWatch::keep_trying_lost() {
  std::set<Endpoint> lost;
  for (const auto& [name, member] : roster_.members())
    if (member.state == Member::State::lost) lost.insert(member.entry.endpoint);
  peers_.keep_trying(std::move(lost));
}

void NodeWatch::add_lost(Json& answer) const {
  answer["lost"] = answer["forgotten"] = Json::array();
  for (const auto& [name, member] : roster_.members()) {
    const cluster::Seen* const listed = d_.window.find(member.entry.id);
    // The roster may lag behind gossip by a second.
    if (member.state == Member::State::up || (listed != nullptr && listed->alive(now_ms()))) continue;
    if (member.state == Member::State::forgotten)
      answer["forgotten"].push_back(name);
    else
      answer["lost"].push_back({{"id", member.entry.id},
                                {"name", name},
                                {"endpoint", member.entry.endpoint.text()},
                                {"silent_since_ms", member.silent_since_ms}});
  }
}

Json NodeWatch::answer_forget(const Json& request) {
  const std::string node = short_node_name(text_field(request, "node"));
  report_changes();
  if (!roster_.forget(node))
    return refusal(fmt::format("no node {} is lost (see omctl nodes)", node), ErrorCode::no_node);
  log("node {} is no longer expected", node);
  return {{"ok", true}};
}

Json NodeWatch::answer_history(const Json& request) const {
  constexpr size_t kMaxNodes = 16;
  const std::string span = field<std::string>(request, "span", "hour");
  const Json ids = request.value("nodes", Json::array({d_.config.id}));
  const auto is_id = [](const Json& id) { return id.is_number_unsigned() && id.get<u64>() <= 0xffff; };
  if (span != "hour" && span != "day") return refusal("the span must be hour or day", ErrorCode::invalid);
  if (!ids.is_array() || ids.size() > kMaxNodes || !std::all_of(ids.begin(), ids.end(), is_id))
    return refusal(fmt::format("nodes must be a list of at most {} node numbers", kMaxNodes), ErrorCode::invalid);
  const Series& series = span == "hour" ? history_.hour() : history_.day();
  const i64 now_s = wall_clock_ms() / 1000;
  Json nodes = Json::array();
  for (const Json& id : ids) nodes.push_back({{"id", id}, {"points", series.points(id.get<u32>(), now_s)}});
  return {{"ok", true}, {"now_s", now_s}, {"step_s", series.step_s()}, {"span_s", series.span_s()}, {"nodes", nodes}};
}

}  // namespace omig::monitor
