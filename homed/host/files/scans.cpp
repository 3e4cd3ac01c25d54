// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/scans.h"

#include <bit>

#include "homed/host/fileserver/view.h"

namespace omig::host {
namespace {

constexpr u32 kLeastSteps = 3;  // Fewer steps in order may be chance.

const char* place_in_listing(std::string_view name) { return name.data(); }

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

// Who has read through a few subdirectories has a list of the tree, as git has, and counts as having listed it.
void Scans::note_visit(const NodePtr& directory) const {
  for (const auto& [top, count] : read_through_)
    if (count >= kLeastSteps && (directory->path + '/').starts_with(top + '/'))
      for (NodePtr at = directory; at && at->path.size() >= top.size(); at = at->parent.lock()) at->note_listed();
}

void Scans::note_first_read(NameNode& file) {
  const NodePtr directory = file.parent.lock();
  ++file.reads;
  if (!directory) return;
  note_visit(directory);
  const auto is_file = [](const auto& child) { return child.second->is_stable_file(); };
  const u32 files =
      std::exchange(directory->has_read_file, true) ? 0 : std::ranges::count_if(directory->children, is_file);
  for (NodePtr at = directory; at; at = at->is_listed ? at->parent.lock() : nullptr) {
    ++at->reads;
    at->files_beside_reads += files;
  }
  constexpr size_t kDots = 2;
  if (directory->listing && !directory->is_listed && directory->reads >= kLeastSteps &&
      directory->reads == (directory->listing->names().size() - kDots + 1) * 3 / 4)
    note_read_through(*directory);
}

void Scans::note_read_through(const NameNode& directory) {
  if (read_through_.size() >= kMostDirectories) read_through_.clear();
  for (NodePtr at = directory.parent.lock(); at && ++read_through_[at->path] == kLeastSteps;) at = at->parent.lock();
}

}  // namespace omig::host
