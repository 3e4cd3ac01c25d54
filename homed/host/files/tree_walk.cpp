// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/tree_walk.h"

#include <ranges>

namespace omig::host {
namespace {

constexpr i32 kCertainRun = 6;  // Fewer steps in order may be chance.

// Returns the entry of `directory` that is `node` or lies above it, or null.
NodePtr entry_towards(NodePtr node, const NodePtr& directory) {
  for (NodePtr parent; node && (parent = node->parent.lock()) != directory;) node = parent;
  return node;
}

std::string_view name_of(const NameNode& node) { return std::string_view(node.path).substr(node.path.rfind('/') + 1); }

// A name without a dot is its own ending, as "Makefile" is.
std::string_view ending_of(const NameNode& file) { return name_of(file).substr(name_of(file).rfind('.') + 1); }

Listing::Place place_of(const NameNode& entry, const NameNode& directory, Listing::Order order) {
  const auto listed = directory.listing ? directory.listing->find(name_of(entry)) : std::nullopt;
  return listed ? Listing::place_of(*listed, order) : Listing::Place(0, name_of(entry));
}

}  // namespace

// A link's target may lie anywhere, so only the link tells where the guest is.
void TreeWalk::note_use(const Walk& walk, Need need) {
  constexpr size_t kMostEndings = 64;
  if (!walk.node) return;
  const bool is_file = S_ISREG(walk.attributes.status.stx_mode);
  const NodePtr entry = walk.last_link ? walk.last_link : is_file ? walk.node : nullptr;
  const NodePtr directory = need == Need::listing ? walk.node : entry ? entry->parent.lock() : nullptr;
  if (!directory || !directory->is_listed) return;
  enter(directory);
  follows_links_ |= is_orderly_ && walk.last_link;
  // An open that must wait for its file's bytes looks its path up twice.
  if (need != Need::content || !is_file || std::exchange(last_opened_, walk.node).lock() == walk.node) return;
  if (endings_.size() >= kMostEndings) endings_.clear();
  ++opens_;
  ++endings_[std::string(ending_of(*walk.node))];
}

bool TreeWalk::opens_kind_of(const NameNode& file) const {
  constexpr u32 kHabit = 3;
  const auto found = endings_.find(ending_of(file));
  return is_orderly_ && found != endings_.end() && found->second >= kHabit;
}

// A search for modules may go in order by chance, but it leaves subdirectories out, such as __pycache__.
void TreeWalk::note_step(const NameNode& from, const NameNode& to, const NameNode& directory) {
  const auto is_left_out = [](const auto& entry) { return entry.second->is_directory() && !entry.second->is_listed; };
  constexpr size_t kMostChecked = 256;  // A guest may go to and fro between two large directories.
  if (!is_orderly_)
    thorough_steps_ =
        std::ranges::any_of(from.children | std::views::take(kMostChecked), is_left_out) ? 0 : thorough_steps_ + 1;
  for (const auto [order, run] : std::views::zip(Listing::kOrders, runs_)) {
    const bool is_forwards = place_of(from, directory, order) < place_of(to, directory, order);
    run = is_forwards ? std::max(run, 0) + 1 : std::min(run, 0) - 1;
    is_orderly_ |= std::min(std::abs(run), thorough_steps_) >= kCertainRun;
  }
}

// A directory that is no step away from any position takes the place of the oldest.
void TreeWalk::enter(const NodePtr& directory) {
  const NodePtr parent = directory->parent.lock();
  const auto leads_there = [&](const NameRef& each) {
    return each.lock() == parent || (parent && entry_towards(each.lock(), parent));
  };
  auto* const found = std::find_if(positions_.begin(), positions_.end() - 1, leads_there);
  std::rotate(positions_.begin(), found, found + 1);
  const NodePtr sibling = parent ? entry_towards(position(), parent) : nullptr;
  if (sibling == directory) return;
  if (sibling) note_step(*sibling, *directory, *parent);
  positions_.front() = directory;
}

// The first entry ends up on top. While the order is in doubt, those before `behind` may still be to come.
void TreeWalk::push_entries(const NameNode& directory, const NameNode* behind, bool with_files, Entries* stack) const {
  constexpr size_t kMostEntries = 16'384;  // Sorting more would take longer than a wait.
  if (directory.children.size() > kMostEntries) return;
  const auto* const run = std::ranges::max_element(runs_, {}, [](i32 each) { return std::abs(each); });
  const Listing::Order order = *run == 0 ? Listing::Order::listed : Listing::kOrders.at(run - runs_.data());
  std::vector<std::pair<Listing::Place, const NodePtr*>> placed;
  for (const NodePtr& entry : std::views::values(directory.children))
    if (entry->is_directory() || (with_files && entry->is_stable_file()) || (follows_links_ && entry->is_link()))
      placed.emplace_back(place_of(*entry, directory, order), &entry);
  std::ranges::sort(placed);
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
