// SPDX-License-Identifier: Apache-2.0
#include "tools/omigfs/mfs_nodes.h"

#include "lib/client/facts.h"

namespace omig::tree {
namespace {

constexpr milliseconds kLongestSilence{20'000};

}  // namespace

// Without homed the old names stay, because the connections to other nodes still work.
std::shared_ptr<const MfsNodes::Names> MfsNodes::names() {
  std::unique_lock lock(mutex_);
  if (Clock::now() < names_until_) return names_;
  lock.unlock();
  int error = 0;
  const auto answer = ask_as(state_dir_, {})({{"op", "nodes"}}, kTellTimeout, &error);
  Names names;
  for (const Json& entry : answer ? answer->value("nodes", Json()) : Json()) {
    const NodeFacts node = facts_of(entry);
    const std::string number = std::to_string(node.id);
    if (!node.name.empty() && !node.name.contains('/')) names.emplace(node.name, number);
    names[number] = number;
    if (node.self) names["home"] = names["here"] = number;
  }
  lock.lock();
  names_until_ = Clock::now() + std::chrono::seconds(1);
  if (answer) names_ = std::make_shared<const Names>(std::move(names));
  return names_;
}

std::string MfsNodes::place_of(pid_t process, const Caller& caller) const {
  int error = 0;
  const auto answer = ask_as(state_dir_, caller)({{"op", "where"}, {"pid", process}}, kTellTimeout, &error);
  return answer && text_field(*answer, "where") == "away" ? text_field(*answer, "node") : "home";
}

std::shared_ptr<mfs::Connection> MfsNodes::connect(const std::string& node, const Caller& caller, int* error) {
  const auto key = std::tuple(node, caller.uid, caller.gid, caller.groups);
  std::unique_lock lock(mutex_);
  if (const auto known = connections_.find(key); known != connections_.end() && known->second->is_usable())
    return known->second;
  std::erase_if(connections_, [](const auto& each) { return !each.second->is_usable(); });
  lock.unlock();
  const auto admission =
      ask_as(state_dir_, caller)({{"op", "mfs_ticket"}, {"node", node}, {"purpose", "mount"}}, kTellTimeout, error);
  if (!admission) return nullptr;
  const auto connection = std::make_shared<mfs::Connection>(*admission, kLongestSilence);
  lock.lock();
  return connections_.emplace(key, connection).first->second;
}

void MfsNodes::count_read(const std::string& node, pid_t process, u64 bytes) {
  constexpr u64 kTellEvery = 4 << 20;
  constexpr std::chrono::seconds kForgetAfter{30};
  constexpr milliseconds kLongestDelay{1'000};
  std::unique_lock lock(mutex_);
  const Clock::time_point now = Clock::now();
  if (!uses_.contains({process, node}))
    std::erase_if(uses_, [&](const auto& each) { return now - each.second.at > kForgetAfter; });
  Use& use = uses_[{process, node}];
  use.at = now;
  const u64 total = use.bytes += bytes;
  lock.unlock();
  if (int error = 0; total % kTellEvery < bytes)
    ask_as(state_dir_, {})({{"op", "mfs_use"}, {"pid", process}, {"node", node}, {"bytes", total}}, kLongestDelay,
                           &error);
}

}  // namespace omig::tree
