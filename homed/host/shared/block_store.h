// SPDX-License-Identifier: Apache-2.0
// Blocks of home's shared memory, found by their digests. They belong to no file or mapping, so they serve all guests
// of a host and are never outdated. Any thread may use this class.
#pragma once

#include <list>
#include <map>
#include <memory>
#include <mutex>
#include <vector>

#include "homed/host/memory/page_digests.h"

namespace omig::host {

class BlockStore {
 public:
  using Bytes = std::shared_ptr<const std::vector<u8>>;

  // Returns the store of this host, which lasts while anybody holds it.
  static std::shared_ptr<BlockStore> shared();
  explicit BlockStore(u64 capacity) : capacity_(capacity) {}

  u64 capacity() const { return capacity_; }
  const PageDigests::Key& key() const { return digests_.key(); }

  // Returns null if there is no such block.
  Bytes find(const wire::PageDigest& digest);
  // Returns the block's digest. The least recently used blocks make room.
  wire::PageDigest add(const Bytes& bytes);

 private:
  using Key = std::pair<u64, u64>;
  using Blocks = std::list<std::pair<Key, Bytes>>;

  const u64 capacity_;
  std::mutex mutex_;  // Protects the following fields.
  PageDigests digests_;
  Blocks blocks_;  // The most recently used comes first.
  std::map<Key, Blocks::iterator> index_;
  u64 bytes_ = 0;
};

}  // namespace omig::host
