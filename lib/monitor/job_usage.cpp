// SPDX-License-Identifier: Apache-2.0
#include "lib/monitor/job_usage.h"

#include <fmt/format.h>

#include <algorithm>
#include <vector>

#include "lib/base/fields.h"
#include "lib/base/printable.h"

namespace omig::monitor {
namespace {

constexpr auto kHasLess = [](const auto& a, const auto& b) { return a.second < b.second; };

template <class Map>
void add_bounded(Map& sums, const typename Map::key_type& key, const typename Map::mapped_type& more, size_t most) {
  if (sums.size() >= most && !sums.contains(key)) sums.erase(std::ranges::min_element(sums, kHasLess));
  sums[key] += more;
}

template <class Key, class Value>
std::vector<std::pair<Key, Value>> largest_first(const std::map<Key, Value>& sums) {
  std::vector<std::pair<Key, Value>> sorted(sums.begin(), sums.end());
  std::sort(sorted.rbegin(), sorted.rend(), kHasLess);
  return sorted;
}

std::string in_seconds(u64 us) { return fmt::format("{:.{}f} s", static_cast<double>(us) / 1e6, us < 950'000 ? 2 : 1); }

// A cause is named if it amounts to a tenth of the job's CPU time.
std::string what_held_back(const JobUsage& usage) {
  constexpr u64 kLeast_us = 100'000;
  constexpr size_t kMostNamed = 2;
  const u64 total_us = usage.total_cpu_us();
  std::map<std::string, u64> causes;
  if (!usage.waits.empty()) {
    JobUsage::Waits all;
    for (const auto& [call, waits] : usage.waits) all += waits;
    const auto& [call, longest] = *std::ranges::max_element(usage.waits, kHasLess);
    causes[fmt::format("its programs waited about {} for home, longest in {} ({} round trip{})", in_seconds(all.us),
                       call, longest.count, longest.count == 1 ? "" : "s")] = all.us;
  }
  for (const auto& [key, us] : usage.stayed_us)
    causes[fmt::format("{} computed {} at home: {}", key.first.empty() ? "programs" : key.first, in_seconds(us),
                       key.second)] = us;
  std::vector<std::string> named;
  for (const auto& [cause, us] : largest_first(causes))
    if (us >= std::max(total_us / 10, kLeast_us) && named.size() < kMostNamed) named.push_back(cause);
  if (!named.empty()) return fmt::format("{}", fmt::join(named, "; "));
  return usage.uncrowded_us >= std::max(total_us - total_us / 5, kLeast_us)
             ? "it had too little parallel work to need another node"
             : "";
}

}  // namespace

void JobUsage::add(const JobUsage& more) {
  for (const auto& [node, us] : more.cpu_us) add_bounded(cpu_us, node, us, kMostNodes);
  for (const auto& [call, waited] : more.waits) add_bounded(waits, call, waited, kMostCauses);
  for (const auto& [key, us] : more.stayed_us) add_bounded(stayed_us, key, us, kMostCauses);
  moves += more.moves;
  uncrowded_us += more.uncrowded_us;
}

u64 JobUsage::total_cpu_us() const {
  u64 total = 0;
  for (const auto& [node, us] : cpu_us) total += us;
  return total;
}

nlohmann::json JobUsage::to_report() const {
  nlohmann::json report{{"cpu_us", cpu_us}, {"moves", moves}};
  for (const auto& [call, waited] : waits) report["waits"][call] = {{"us", waited.us}, {"count", waited.count}};
  return report;
}

JobUsage JobUsage::from_report(const nlohmann::json& report) {
  constexpr size_t kLongestName = 32;
  JobUsage usage;
  usage.moves = field<u32>(report, "moves", 0);
  if (const auto nodes = report.find("cpu_us"); nodes != report.end() && nodes->is_object())
    for (const auto& [node, us] : nodes->items())
      if (us.is_number_unsigned()) add_bounded(usage.cpu_us, printable(node, kLongestName), us.get<u64>(), kMostNodes);
  if (const auto calls = report.find("waits"); calls != report.end() && calls->is_object())
    for (const auto& [call, waited] : calls->items())
      add_bounded(usage.waits, printable(call, kLongestName),
                  {field<u64>(waited, "us", 0), field<u64>(waited, "count", 0)}, kMostCauses);
  return usage;
}

nlohmann::json JobUsage::describe_cpu() const {
  nlohmann::json nodes = nlohmann::json::array();
  for (const auto& [node, us] : largest_first(cpu_us)) nodes.push_back({{"node", node}, {"cpu_ms", us / 1000}});
  return {{"cpu_ms", total_cpu_us() / 1000}, {"nodes", std::move(nodes)}, {"moves", moves}};
}

nlohmann::json JobUsage::describe_obstacles() const {
  nlohmann::json calls = nlohmann::json::array(), programs = calls;
  for (const auto& [call, waited] : largest_first(waits))
    calls.push_back({{"call", call}, {"count", waited.count}, {"wait_ms", waited.us / 1000}});
  for (const auto& [key, us] : largest_first(stayed_us))
    programs.push_back({{"program", key.first}, {"reason", key.second}, {"cpu_ms", us / 1000}});
  return {{"held_back", what_held_back(*this)}, {"waits", std::move(calls)}, {"stayed", std::move(programs)}};
}

}  // namespace omig::monitor
