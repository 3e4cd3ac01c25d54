// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/scans.h"

#include <bit>

#include "homed/host/fileserver/view.h"
#include "homed/process/named_files.h"

namespace omig::host {
namespace {

constexpr u32 kLeastSteps = 3;  // Fewer steps in order may be chance.

auto place_in(Listing::Order order) {
  return [order](std::string_view name) { return Listing::place_of(name, order); };
}

bool is_at_or_below(std::string_view path, std::string_view top) {
  return path.starts_with(top) && (path.size() == top.size() || path[top.size()] == '/');
}

// In a large directory the subdirectories hardly matter, and counting them for each file would take long.
size_t files_in(const NameNode& directory) {
  constexpr size_t kDots = 2, kLarge = 256;
  const auto is_directory = [](const auto& child) { return child.second->is_directory(); };
  const size_t names = directory.listing->names().size();
  const size_t others = kDots + (names < kLarge ? std::ranges::count_if(directory.children, is_directory) : 0);
  return names - std::min(names, others);
}

}  // namespace

void Scans::add_arguments(const std::string& cwd, std::string_view command_line) {
  for (const std::string& path : paths_in_arguments(cwd, command_line, AccessList::kMostEntries))
    expected_.add(NameItem::Kind::fetch, path);
}

// A small directory is surveyed before it has had that many misses. Neighbours in /tmp have nothing in common.
bool Scans::note_miss(const NodePtr& directory, const std::string& path) {
  constexpr u64 kLeastMisses = 8, kListedBytesPerMiss = 16 << 10;
  note_visit(directory);
  if (directory_of(path) != directory->path || directory->is_public()) return false;
  if (std::exchange(last_miss_, path) == path) return false;
  if (directories_.size() >= kMostDirectories) directories_.clear();
  Directory& scan = directories_[directory->path];
  ++scan.misses;
  if (scan.listing) expect_more(scan, path);
  if (scan.listing || scan.misses < std::max(kLeastMisses, directory->size() / kListedBytesPerMiss)) return false;
  awaits_listing_ = directory;
  return directory->needs_listing() && std::has_single_bit(scan.misses);
}

void Scans::keep_listing() {
  const NodePtr directory = awaits_listing_.lock();
  if (!directory || !directory->listing) return;
  awaits_listing_.reset();
  Directory& scan = directories_[directory->path];
  scan.listing = directory->listing;
  scan.passes.clear();
  for (const Listing::Order order : Listing::kOrders) {
    Pass& pass = scan.passes.emplace_back(order, scan.listing->names());
    if (order != Listing::Order::sorted) std::ranges::sort(pass.names, {}, place_in(order));
  }
}

// A name that comes unasked costs about an eighth of a wait. So it pays for a guest that takes every eighth name, in
// order or not.
void Scans::expect_more(Directory& scan, const std::string& path) {
  constexpr size_t kWidestStep = 8, kGrowth = 4, kMostAtOnce = 1'024;
  const std::string prefix = path.substr(0, path.rfind('/') + 1);
  const std::optional<std::string_view> name = scan.listing->find(std::string_view(path).substr(prefix.size()));
  if (!name) return;
  for (Pass& pass : scan.passes) {
    const auto place = place_in(pass.order);
    const auto at =
        static_cast<size_t>(std::ranges::lower_bound(pass.names, place(*name), {}, place) - pass.names.begin());
    const size_t step = at - std::exchange(pass.reached, at);
    pass.passed = step - 1 < kWidestStep ? pass.passed + 1 : 0;
  }
  Pass& pass = *std::ranges::max_element(scan.passes, {}, &Pass::passed);
  const bool is_in_order = pass.passed >= kLeastSteps;
  if (!is_in_order && scan.misses * kWidestStep < pass.names.size()) return;
  const std::span rest = std::span(pass.names).subspan(pass.reached);
  const size_t count = std::min({kGrowth * (is_in_order ? pass.passed : scan.misses), kMostAtOnce, rest.size()});
  for (const std::string_view each : rest.first(count))
    expected_.add(NameItem::Kind::fetch, prefix + std::string(each));
  pass.passed += count;
  pass.reached += count - 1;
}

void Scans::note_visit(const NodePtr& directory) const {
  if (walked_.empty() || !is_at_or_below(directory->path, walked_)) return;
  for (NodePtr at = directory; at && at->path.size() >= walked_.size(); at = at->parent.lock()) at->note_listed();
}

void Scans::note_first_read(NameNode& file) {
  const NodePtr directory = file.parent.lock();
  ++file.reads;
  if (!directory) return;
  const auto is_file = [](const auto& child) { return child.second->is_stable_file(); };
  const u32 files =
      std::exchange(directory->has_read_file, true) ? 0 : std::ranges::count_if(directory->children, is_file);
  for (NodePtr at = directory; at; at = at->is_listed ? at->parent.lock() : nullptr) {
    ++at->reads;
    at->files_beside_reads += files;
  }
}

void Scans::note_first_use(const NodePtr& directory) {
  note_visit(directory);
  if (directory->is_listed || directory->is_covered) return;
  if (directory->used_files++ == 0) ++entered_;
  if (!directory->listing || 4 * directory->used_files < 3 * files_in(*directory)) return;
  directory->is_covered = true;
  note_covered(*directory);
}

// Who uses most files in one directory after another has a list of the tree, as git has, and counts as having listed
// it. A search for modules or headers covers some small directories too, but those are installed or lie in listed
// packages.
void Scans::note_covered(const NameNode& directory) {
  constexpr size_t kEnough = 4;
  const NodePtr parent = directory.parent.lock();
  if (!parent) return;
  const bool follows_sibling = std::exchange(last_parent_, parent).lock() == parent;
  if (!follows_sibling && (parent->is_listed || is_installed_file(directory.path))) return;
  covered_.push_back({directory.path, entered_});
  if (covered_.size() > kEnough) covered_.pop_front();
  if (covered_.size() < kEnough || entered_ - covered_.front().entered > 2 * kEnough) return;
  for (NodePtr top = parent; top && top->depth() > 0 && !top->is_public(); top = top->parent.lock()) {
    if (!std::ranges::all_of(covered_, [&](const Covered& each) { return is_at_or_below(each.path, top->path); }))
      continue;
    if (walked_.empty() || !is_at_or_below(top->path, walked_)) walked_ = top->path;
    return;
  }
}

}  // namespace omig::host
