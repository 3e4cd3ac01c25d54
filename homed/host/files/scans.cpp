// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/scans.h"

#include <bit>

#include "homed/host/fileserver/view.h"
#include "homed/process/named_files.h"

namespace omig::host {
namespace {

constexpr u32 kLeastSteps = 3;  // Fewer steps in order may be chance.

const char* place_in_listing(std::string_view name) { return name.data(); }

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
  scan.listed = scan.listing->names();
  std::ranges::sort(scan.listed, {}, place_in_listing);
}

// A name that comes unasked costs about an eighth of a wait. So it pays for a guest that takes every eighth name, in
// order or not.
void Scans::expect_more(Directory& scan, const std::string& path) {
  constexpr size_t kWidestStep = 8, kGrowth = 4, kMostAtOnce = 1'024;
  const std::string prefix = path.substr(0, path.rfind('/') + 1);
  const std::string_view name = std::string_view(path).substr(prefix.size());
  const std::span<const std::string_view> sorted = scan.listing->names(), listed = scan.listed;
  const auto found = std::ranges::lower_bound(sorted, name);
  if (found == sorted.end() || *found != name) return;
  const std::array<size_t, 2> places{
      static_cast<size_t>(found - sorted.begin()),
      static_cast<size_t>(std::ranges::lower_bound(listed, found->data(), {}, place_in_listing) - listed.begin())};
  for (size_t i = 0; i < places.size(); ++i) {
    const size_t step = places.at(i) - std::exchange(scan.reached.at(i), places.at(i));
    scan.passed.at(i) = step - 1 < kWidestStep ? scan.passed.at(i) + 1 : 0;
  }
  const size_t order = scan.passed[1] > scan.passed[0] ? 1 : 0;
  size_t& passed = scan.passed.at(order);
  if (passed < kLeastSteps && scan.misses * kWidestStep < sorted.size()) return;
  const std::span rest = (order == 0 ? sorted : listed).subspan(places.at(order));
  const size_t count = std::min({kGrowth * (passed < kLeastSteps ? scan.misses : passed), kMostAtOnce, rest.size()});
  for (const std::string_view each : rest.first(count))
    expected_.add(NameItem::Kind::fetch, prefix + std::string(each));
  passed += count;
  scan.reached.at(order) += count - 1;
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
