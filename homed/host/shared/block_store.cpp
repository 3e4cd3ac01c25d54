// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/block_store.h"

#include "lib/os/memory.h"

namespace omig::host {

std::shared_ptr<BlockStore> BlockStore::shared() {
  constexpr u64 kShareOfMemory = 8;
  static std::mutex mutex;
  static std::weak_ptr<BlockStore> known;
  const std::lock_guard lock(mutex);
  std::shared_ptr<BlockStore> store = known.lock();
  if (!store) known = store = std::make_shared<BlockStore>(memory_now().total_bytes / kShareOfMemory);
  return store;
}

BlockStore::Bytes BlockStore::find(const wire::PageDigest& digest) {
  const std::lock_guard lock(mutex_);
  const auto found = index_.find({digest.low, digest.high});
  if (found == index_.end()) return nullptr;
  blocks_.splice(blocks_.begin(), blocks_, found->second);
  return found->second->second;
}

wire::PageDigest BlockStore::add(const Bytes& bytes) {
  const std::lock_guard lock(mutex_);
  const wire::PageDigest digest = digests_.of(*bytes);
  const Key key{digest.low, digest.high};
  if (index_.contains(key)) return digest;
  index_[key] = blocks_.emplace(blocks_.begin(), key, bytes);
  for (bytes_ += bytes->size(); bytes_ > capacity_; blocks_.pop_back()) {
    bytes_ -= blocks_.back().second->size();
    index_.erase(blocks_.back().first);
  }
  return digest;
}

}  // namespace omig::host
