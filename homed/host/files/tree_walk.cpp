// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/tree_walk.h"

#include <ranges>

namespace omig::host {
namespace {

// Returns the entry of `directory` that is `node` or lies above it, or null.
NodePtr entry_towards(NodePtr node, const NodePtr& directory) {
  for (NodePtr parent; node && (parent = node->parent.lock()) != directory;) node = parent;
  return node;
}

}  // namespace

// Entries with the same place keep the order of their names.
u64 TreeWalk::place_of(const NameNode& entry, const NameNode& directory, Order order) {
  if (order == Order::by_inode) return entry.attributes.status.stx_ino;
  if (order == Order::sorted || !directory.listing) return 0;
  const std::vector<std::string_view>& names = directory.listing->names();
  const auto found = std::ranges::lower_bound(names, std::string_view(entry.path).substr(entry.path.rfind('/') + 1));
  return found != names.end() ? reinterpret_cast<u64>(found->data()) : 0;
}

void TreeWalk::note_step(const NameNode& from, const NameNode& to, const NameNode& directory) {
  for (const auto [order, run] : std::views::enumerate(runs_)) {
    const auto key = [&](const NameNode& entry) {
      return std::pair(place_of(entry, directory, static_cast<Order>(order)), std::string_view(entry.path));
    };
    run = key(from) < key(to) ? std::max(run, 0) + 1 : std::min(run, 0) - 1;
  }
}

void TreeWalk::enter(const NodePtr& directory) {
  const NodePtr last = position();
  if (last == directory || entry_towards(last, directory)) return;
  if (const NodePtr parent = directory->parent.lock())
    if (const NodePtr sibling = entry_towards(last, parent)) note_step(*sibling, *directory, *parent);
  position_ = directory;
}

// The first entry ends up on top. While the order is in doubt, those before `behind` may still be to come.
void TreeWalk::push_entries(const NameNode& directory, const NameNode* behind, bool with_files, Entries* stack) const {
  constexpr i32 kCertainRun = 6;
  constexpr size_t kMostEntries = 8'192;  // Sorting more would take longer than a wait.
  if (directory.children.size() > kMostEntries) return;
  const auto* const run = std::ranges::max_element(runs_, {}, [](i32 each) { return std::abs(each); });
  std::vector<std::pair<u64, const NodePtr*>> placed;
  for (const NodePtr& entry : std::views::values(directory.children))
    if (entry->is_directory() || (with_files && entry->is_stable_file()))
      placed.emplace_back(place_of(*entry, directory, static_cast<Order>(run - runs_.data())), &entry);
  std::ranges::stable_sort(placed, {}, &std::pair<u64, const NodePtr*>::first);
  if (*run >= 0) std::ranges::reverse(placed);
  const auto passed = std::ranges::find(placed, behind, [](const auto& each) { return each.second->get(); });
  const auto push = [&](auto from, auto to) {
    stack->append_range(std::ranges::subrange(from, to) | std::views::values);
  };
  if (passed != placed.end() && std::abs(*run) < kCertainRun) push(passed + 1, placed.end());
  push(placed.begin(), passed);
}

void TreeWalk::visit_ahead(NodePtr directory, const NodePtr& top, bool with_files,
                           const std::function<bool(const NodePtr&)>& visit) const {
  if (entry_towards(position(), directory)) directory = position();
  Entries stack;
  for (NodePtr behind; directory && behind != top; behind = std::exchange(directory, directory->parent.lock())) {
    push_entries(*directory, behind.get(), with_files, &stack);
    while (!stack.empty()) {
      const NodePtr& node = *stack.back();
      stack.pop_back();
      if (!visit(node)) return;
      push_entries(*node, nullptr, with_files, &stack);
    }
  }
}

}  // namespace omig::host
