// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/prefetch.h"

#include "homed/host/files/direct_reads.h"
#include "homed/host/store/content_store.h"

namespace omig::host {
namespace {

// A program that lists a directory and its parent is probably walking a tree.
NodePtr top_of_walk(NodePtr directory) {
  for (NodePtr parent; directory->is_listed && (parent = directory->parent.lock()) && parent->is_listed;)
    directory = parent;
  return directory;
}

// Returns what is wanted of the directory's entries, and then of the rest of the tree that is being walked from `top`.
// Without one, only the entries count.
std::vector<NodePtr> nearest(NodePtr directory, const NodePtr& top, size_t most, bool (*is_wanted)(const NameNode&)) {
  constexpr size_t kMostVisited = 2'048;
  std::vector<NodePtr> found, queue{directory};
  NodePtr came_from;
  for (size_t i = 0; i < queue.size() && i < kMostVisited && found.size() < most; ++i) {
    for (const auto& [name, child] : queue[i]->children) {
      if (found.size() < most && is_wanted(*child)) found.push_back(child);
      if (child->is_directory() && child != came_from && top && top->listings > 1 && top->is_listed)
        queue.push_back(child);
    }
    if (i + 1 < queue.size() || !top || directory == top) continue;
    came_from = std::exchange(directory, directory->parent.lock());
    queue.push_back(directory);
  }
  return found;
}

bool is_unasked_file(const NameNode& node) {
  const auto first = node.blocks.find(0);
  return node.is_stable_file() && node.size() > 0 && node.attributes.read_error == 0 && node.request == 0 &&
         node.content.has_hash == 0 && first == node.blocks.end() && !prefers_direct_reads(node);
}

}  // namespace

// Looking for this node's copy of a shared file would cost its server more than the bytes cost home.
NameItem first_fetch(const std::string& path, bool is_shared, std::optional<u64> size) {
  return NameItem::of(NameItem::Kind::fetch, path,
                      Fetch{0, Fetch::kMostBlocks, !is_shared && open_own_file(path, size) ? 1U : 0U});
}

// Who has read a directory, or looked at a few of its entries, will probably look at more of them.
void prefetch_names(NameCache& cache, HomeTid pid, const NodePtr& directory) {
  constexpr size_t kFew = 2, kFactor = 16, kMost = 256;
  constexpr u64 kMostBytes = 96 << 10;
  const auto is_wanted = [](const NameNode& node) {
    return node.is_directory() && node.request == 0 && node.size() <= kMostBytes;
  };
  const auto survey = [&](const NodePtr& node) {
    if (is_wanted(*node)) node->request = cache.ask({.pid = pid.value}, {{NameItem::Kind::survey, node->path}});
  };
  const bool is_public = (directory->attributes.status.stx_mode & S_ISVTX) != 0;
  if (directory->is_listed || (directory->children.size() >= kFew && !is_public)) survey(directory);
  if (const NodePtr top = top_of_walk(directory); top != directory)
    std::ranges::for_each(nearest(directory, top, std::min(kFactor * top->listings, kMost), is_wanted), survey);
}

void prefetch_files(NameCache& cache, NameCache::Lock& lock, HomeTid pid, std::vector<NodePtr> files) {
  constexpr u64 kMostBytes = 12 << 20;
  constexpr size_t kMostTogether = 32;
  u64 bytes = 0;
  std::erase_if(files, [&](const NodePtr& file) {
    return !file || !is_unasked_file(*file) || (bytes += std::min(file->size(), Fetch::kMostBytes)) > kMostBytes;
  });
  for (std::span rest(files); !rest.empty();) {
    NameMessage questions;
    lock.unlock();
    for (bytes = 0; questions.size() < std::min(rest.size(), kMostTogether) && bytes < Fetch::kMostBytes;) {
      const NameNode& file = *rest[questions.size()];
      questions.push_back(first_fetch(file.path, file.attributes.is_shared != 0, file.size()));
      bytes += file.size();
    }
    lock.lock();
    const u64 request = cache.ask({.pid = pid.value}, questions);
    for (const NodePtr& file : rest.first(questions.size())) file->request = request;
    rest = rest.subspan(questions.size());
  }
}

void prefetch_hinted(NameCache& cache, NameCache::Lock& lock, HomeTid pid, const NameMessage& items) {
  std::vector<NodePtr> hinted;
  for (const NameItem& item : items)
    if (item.kind == NameItem::Kind::hint)
      hinted.push_back(cache.tree().walk({}, item.path, false, Need::nothing).node);
  prefetch_files(cache, lock, pid, std::move(hinted));
}

void prefetch_neighbours(NameCache& cache, NameCache::Lock& lock, HomeTid pid, const NameNode& file) {
  constexpr size_t kFactor = 32, kMost = 2'048;
  const NodePtr directory = file.parent.lock();
  if (!directory || file.size() > Fetch::kMostBytes) return;
  NodePtr top = top_of_walk(directory);
  // An interpreter lists its packages, but reads little of what it finds.
  if (top->reads <= top->listings) top.reset();
  const size_t others_read = std::max((top ? top : directory)->reads, 1U) - 1;
  const auto is_wanted = [](const NameNode& node) { return node.size() <= Fetch::kMostBytes && is_unasked_file(node); };
  prefetch_files(cache, lock, pid, nearest(directory, top, std::min(kFactor * others_read, kMost), is_wanted));
}

}  // namespace omig::host
