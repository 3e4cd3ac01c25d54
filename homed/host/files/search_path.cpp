// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/search_path.h"

namespace omig::host {
namespace {

using direct::SearchedDirectory;

void add_to_filter(SearchedDirectory& directory, std::string_view name) {
  for (u32 which = 0; which < SearchedDirectory::kBitsPerName; ++which) {
    const u32 bit = SearchedDirectory::bit_for(name.data(), name.size(), which);
    directory.filter[bit / 8] |= 1U << bit % 8;
  }
}

}  // namespace

// A wrong guess at the name's place does no harm, because the prefix is looked up by itself.
void SearchPath::note_absence(const std::string& path, const Walk& walk, u64 knowledge) {
  const std::shared_ptr<Delegation> delegation = descriptors_.delegation();
  if (!delegation || !walk.searched) return;
  const size_t name_at = ('/' + path + '/').rfind(walk.absent_path.substr(walk.absent_path.rfind('/')) + '/');
  if (name_at > sizeof SearchedDirectory::prefix) return;
  const std::string prefix = path.substr(0, name_at);
  const std::lock_guard lock(mutex_);
  const bool is_known = std::ranges::count(directories_, prefix, &Directory::prefix) != 0;
  if (is_known ? delegation->has_directories() : !add(prefix)) return;
  std::vector<const SearchedDirectory*> valid;
  for (Directory& directory : directories_)
    if (renew(directory)) valid.push_back(&directory.delegated);
  descriptors_.delegate_directories(valid, knowledge);
  std::erase_if(directories_, [](const Directory& each) { return !each.listing; });
}

// A program that walks a tree may look for one name in each directory.
bool SearchPath::add(const std::string& prefix) {
  constexpr size_t kMost = direct::DelegationArea::kDirectories;
  if (searched_once_.size() > 4 * kMost) searched_once_.clear();
  if (directories_.size() == kMost || searched_once_.insert(prefix).second) return false;
  if (renew(directories_.emplace_back(Directory{prefix}))) return true;
  directories_.pop_back();
  return false;
}

// Looking up "." takes the same right as looking up any other name.
bool SearchPath::renew(Directory& directory) {
  const Walk walk = names_.look_up({.path = directory.prefix + '.'}, false);
  if (!walk.is_stable() || !walk.listing || walk.attributes.is_shared != 0 ||
      walk.listing->names().size() > SearchedDirectory::kFilterBits) {
    directory.listing.reset();
    return false;
  }
  SearchedDirectory& delegated = directory.delegated;
  if (std::exchange(directory.listing, walk.listing) != walk.listing) {
    delegated = {};
    delegated.prefix_bytes = directory.prefix.copy(delegated.prefix, sizeof delegated.prefix);
    for (const std::string_view name : walk.listing->names()) add_to_filter(delegated, name);
    for (const std::string_view name : kUnlistedNames) add_to_filter(delegated, name);
  }
  delegated.is_canonical = directory.prefix == (walk.node->depth() == 0 ? "" : walk.node->path) + '/';
  return true;
}

}  // namespace omig::host
