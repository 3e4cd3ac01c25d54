// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/confirmations.h"

#include <set>

namespace omig::host {
namespace {

// Returns the names nearest to `start` in its file system that have been used before. A guest that has come to a new
// name is likely to go on to more, so then those count too that lie beside it or whose bytes were prefetched.
std::set<std::string_view> likely_next(const NodePtr& start, u64 since, size_t most) {
  constexpr size_t kMostVisited = 16'384;
  const auto is_inside =
      [&, directory = start->kind == NameItem::Kind::present ? start : start->parent.lock()](const NameNode& node) {
        return node.kind == NameItem::Kind::absent ||
               device_of(node.attributes.status) == device_of(directory->attributes.status);
      };
  std::set<std::string_view> paths;
  size_t visited = 0;
  const NodePtr beside = start->parent.lock();
  for (NodePtr top = start, done; top && is_inside(*top); done = std::exchange(top, top->parent.lock())) {
    std::vector<const NameNode*> queue{top.get()};
    for (size_t i = 0; i < queue.size(); ++i) {
      if (paths.size() >= most || (visited += queue[i]->children.size()) > kMostVisited) return paths;
      if (queue[i]->confirmed < since) paths.insert(queue[i]->path);
      for (const auto& [name, child] : queue[i]->children) {
        const bool is_likely = child->is_used ? start->is_used || child->is_directory()
                                              : !start->is_used && (child->request != 0 || queue[i] == beside.get());
        if (is_likely && child != done && is_inside(*child)) queue.push_back(child.get());
      }
    }
  }
  return paths;
}

}  // namespace

bool Confirmations::cover(const std::vector<NodePtr>& passed, u64 since) {
  if (std::ranges::any_of(passed, [&](const NodePtr& node) { return node->confirmed < since; })) return false;
  for (const NodePtr& node : passed) node->is_used = true;
  if (!passed.empty() && std::exchange(last_used_, passed.back()).lock() != passed.back()) ++uses_;
  return true;
}

// Each name costs the file system's server a request, so batches shrink while the guest makes little use of them.
// Directories come before their entries, because NFS looks a name up again once its directory has changed.
NameItem Confirmations::question(const std::vector<NodePtr>& passed, u64 since) {
  constexpr size_t kGrowth = 8, kMostNames = 1'024, kMostBytes = 128 << 10;
  extra_names_ = std::clamp(kGrowth * std::exchange(uses_, 0), extra_names_ * 3 / 4, kMostNames);
  std::set<std::string_view> extra = likely_next(passed.back(), since, extra_names_);
  NameItem question{NameItem::Kind::confirm};
  const auto add = [&](std::string_view path) {
    if (question.data.size() < kMostBytes) question.data.append(path).push_back('\0');
  };
  for (const NodePtr& node : passed) {
    if (node->confirmed < since) add(node->path);
    extra.erase(node->path);
  }
  std::ranges::for_each(extra, add);
  return question;
}

}  // namespace omig::host
