// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/search_path.h"

namespace omig::host {
namespace {

using direct::SearchedDirectory;

void add_to_filter(SearchedDirectory& directory, std::string_view name) {
  const u64 hash = fnv_hash(name.data(), name.size());
  for (u32 which = 0; which < SearchedDirectory::kBitsPerName; ++which) {
    const u32 bit = SearchedDirectory::bit_for(hash, which);
    directory.filter[bit / 8] |= 1U << bit % 8;
  }
}

}  // namespace

// A wrong guess at the name's place does no harm, because the prefix is looked up by itself.
void SearchPath::note_absence(const std::string& path, const Walk& walk, u64 knowledge) {
  if (!walk.searched) return;
  const size_t name_at = ('/' + path + '/').rfind(walk.absent_path.substr(walk.absent_path.rfind('/')) + '/');
  if (name_at != std::string::npos) note(path.substr(0, name_at), false, knowledge);
}

void SearchPath::note_real_path(const std::string& path, u64 knowledge) {
  note(path.substr(0, path.rfind('/') + 1), true, knowledge);
}

void SearchPath::note(const std::string& prefix, bool wants_entries, u64 knowledge) {
  constexpr size_t kMost = direct::DelegationArea::kDirectories;
  const std::shared_ptr<Delegation> delegation = descriptors_.delegation();
  if (!delegation || prefix.size() > sizeof SearchedDirectory::prefix) return;
  const std::lock_guard lock(mutex_);
  const Version version{knowledge, names_.invalidations()};
  if (const auto known = std::ranges::find(directories_, prefix, &Directory::prefix); known == directories_.end()) {
    // A program that walks a tree may look for one name in each directory.
    if (searched_once_.size() > 4 * kMost) searched_once_.clear();
    if (directories_.size() == kMost || searched_once_.insert(prefix).second) return;
    if (!renew(directories_.emplace_back(Directory{prefix, wants_entries, version}))) return directories_.pop_back();
  } else if (wants_entries && !std::exchange(known->wants_entries, true)) {
    known->version.reset();
  } else if (delegation->has_directories()) {
    return;
  }
  for (auto it = directories_.begin(); it != directories_.end();)
    it = std::exchange(it->version, version) == version || renew(*it) ? it + 1 : directories_.erase(it);
  std::vector<const Delegation::Directory*> all(directories_.size());
  std::ranges::transform(directories_, all.begin(), [](const Directory& each) { return &each.delegated; });
  descriptors_.delegate_directories(all, knowledge);
}

// Looking up "." takes the same right as looking up any other name. Without a listing, the filter has all names.
bool SearchPath::renew(Directory& directory) {
  auto& [searched, entries] = directory.delegated;
  Walk walk = names_.look_up({.path = directory.prefix + '.'}, false);
  if (walk.listing && walk.listing->names().size() > SearchedDirectory::kFilterBits) walk.listing.reset();
  if (!walk.is_stable() || walk.attributes.is_shared != 0 || (!walk.listing && !directory.wants_entries)) return false;
  if (std::exchange(directory.listing, walk.listing) != walk.listing && walk.listing) {
    searched = {};
    for (const std::string_view name : walk.listing->names()) add_to_filter(searched, name);
    for (const std::string_view name : kUnlistedNames) add_to_filter(searched, name);
  }
  if (!walk.listing) std::ranges::fill(searched.filter, UINT8_MAX);
  searched.prefix_bytes = directory.prefix.copy(searched.prefix, sizeof searched.prefix);
  searched.is_canonical = directory.prefix == (walk.node->depth() == 0 ? "" : walk.node->path) + '/';
  if (directory.wants_entries) entries = names_.plain_entries(*walk.node);
  return true;
}

}  // namespace omig::host
