// SPDX-License-Identifier: Apache-2.0
#include "tools/omigfs/inode_table.h"

#include <algorithm>
#include <climits>
#include <ranges>

namespace omig::tree {

bool InodeTable::Inode::is_open() const {
  return std::ranges::any_of(opens, [](const Open& each) { return !each.file.expired(); });
}

// The kernel has one size and one page cache for an inode, which mappings and `sendfile` use.
bool InodeTable::Inode::bind(const struct stat& found) {
  if ((found.st_mode & S_IFMT) != type || (found.st_ino != number && is_open())) return false;
  number = found.st_ino;
  return true;
}

InodeTable::InodeTable() { inodes_[kRoot] = {.lookups = 1, .rename_lock = std::make_shared<RenameLock>()}; }

// The mutex is held. Returns the inode that has had the name, or 0.
u64 InodeTable::take_name(const Entry& entry) {
  const auto found = named_.extract(entry);
  if (!found) return 0;
  inodes_.at(found.mapped()).entry = {};
  return found.mapped();
}

void InodeTable::give_name(u64 id, const Entry& entry) {
  if (id == 0) return;
  inodes_.at(id).entry = entry;
  named_[entry] = id;
}

// An inode whose file another node has replaced keeps its path, because the kernel may be about to open it.
u64 InodeTable::enter(const Entry& entry, const struct stat& found) {
  constexpr size_t kDepthOfNodes = 2;  // They are mfs/N.
  const std::lock_guard lock(mutex_);
  if (const auto known = named_.find(entry); known != named_.end() && inodes_.at(known->second).bind(found)) {
    ++inodes_.at(known->second).lookups;
    return known->second;
  }
  const Inode& directory = inodes_.at(entry.directory);
  inodes_[++last_id_] = {
      .type = found.st_mode & S_IFMT,
      .number = found.st_ino,
      .lookups = 1,
      .depth = directory.depth + 1,
      .rename_lock = directory.depth < kDepthOfNodes ? std::make_shared<RenameLock>() : directory.rename_lock};
  give_name(last_id_, entry);
  return last_id_;
}

void InodeTable::forget(u64 id, u64 lookups) {
  const std::lock_guard lock(mutex_);
  const auto found = inodes_.find(id);
  if (id == kRoot || found == inodes_.end() || (found->second.lookups -= lookups) > 0) return;
  if (const auto name = named_.find(found->second.entry); name != named_.end() && name->second == id)
    named_.erase(name);
  inodes_.erase(found);
}

void InodeTable::remove(const Entry& entry) {
  const std::lock_guard lock(mutex_);
  take_name(entry);
}

void InodeTable::rename(const Entry& from, const Entry& to, bool exchanges) {
  const std::lock_guard lock(mutex_);
  const u64 moved = take_name(from), replaced = take_name(to);
  give_name(moved, to);
  if (exchanges) give_name(replaced, from);
}

std::string InodeTable::path_of(u64 id) const {
  const std::lock_guard lock(mutex_);
  std::string path;
  while (id != kRoot) {
    const auto found = inodes_.find(id);
    if (found == inodes_.end() || path.size() > size_t{2} * PATH_MAX) return "";
    path.insert(0, '/' + found->second.entry.name);
    id = found->second.entry.directory;
  }
  return path.empty() ? "/" : path;
}

std::shared_ptr<RenameLock> InodeTable::rename_lock(u64 id) const {
  const std::lock_guard lock(mutex_);
  return inodes_.at(id).rename_lock;
}

bool InodeTable::bind(u64 id, const struct stat& found) {
  const std::lock_guard lock(mutex_);
  return inodes_.at(id).bind(found);
}

bool InodeTable::add_open(u64 id, const struct stat& found, const Caller& opener,
                          const std::shared_ptr<OpenFile>& file) {
  const std::lock_guard lock(mutex_);
  Inode& inode = inodes_.at(id);
  if (!inode.bind(found)) return false;
  std::erase_if(inode.opens, [](const Inode::Open& each) { return each.file.expired(); });
  inode.opens.push_back({opener, file});
  return true;
}

std::shared_ptr<OpenFile> InodeTable::open_file(u64 id, const Caller* opener) const {
  const std::lock_guard lock(mutex_);
  for (const Inode::Open& each : inodes_.at(id).opens | std::views::reverse)
    if (auto file = opener == nullptr || each.opener == *opener ? each.file.lock() : nullptr) return file;
  return nullptr;
}

bool InodeTable::is_open(u64 id) const {
  const std::lock_guard lock(mutex_);
  return inodes_.at(id).is_open();
}

bool InodeTable::stands_for(u64 id, const struct stat& found) const {
  const std::lock_guard lock(mutex_);
  return inodes_.at(id).number == found.st_ino;
}

bool InodeTable::is_directory(const Entry& entry) const {
  const std::lock_guard lock(mutex_);
  const auto found = named_.find(entry);
  return found != named_.end() && S_ISDIR(inodes_.at(found->second).type);
}

}  // namespace omig::tree
