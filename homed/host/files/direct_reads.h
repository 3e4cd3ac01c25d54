// SPDX-License-Identifier: Apache-2.0
// Reads large shared files for one guest without going through home: from this node's own mount of their file system,
// or from the node that exports them (docs/internals/mfs.md). Any thread may use this class.
#pragma once

#include "homed/host/files/name_cache.h"
#include "lib/base/error.h"

namespace omig::mfs {
class Connection;
}

namespace omig::host {

// Returns true if a direct read is tried for any part of the file, so that asking home ahead would only delay it.
inline bool prefers_direct_reads(const NameNode& file) {
  constexpr u64 kLeastBytes = 64 << 20;
  return file.attributes.is_shared != 0 && file.size() >= kLeastBytes;
}

class DirectReads : public std::enable_shared_from_this<DirectReads> {
 public:
  DirectReads(NameCache* cache, HomeTid pid, std::string node) : cache_(cache), pid_(pid), node_(std::move(node)) {}

  // Returns true if a read of so many bytes should not ask home. The cache is locked.
  bool takes(const NameNode& file, u64 bytes);
  // If the tree lacks a block between these offsets, this loads it and those behind it, up to `ahead` bytes beyond `to`
  // or as many as one call carries. The cache is not locked.
  void load(const NodePtr& file, u64 from, u64 to, u64 ahead);
  // Has a worker load what a stream reads next, while the guest computes. The cache is locked.
  void load_ahead(const NodePtr& file, u64 from, u64 ahead);

  u64 bytes() const { return direct_bytes_; }
  // Returns why the latest attempt has failed, or an empty text.
  std::string why_off() const;

 private:
  struct Source {
    NameRef file;
    std::shared_ptr<mfs::Connection> connection;
    u32 handle = 0;
  };

  Expected<Source> source_of(const NodePtr& file);

  NameCache* const cache_;
  const HomeTid pid_;
  const std::string node_;
  std::atomic<u64> direct_bytes_ = 0;
  std::atomic<bool> is_loading_ahead_ = false;

  // The cache's lock protects these.
  u64 wanted_bytes_ = 0;
  std::string failure_;
  std::map<u64, NameCache::Clock::time_point> paused_until_;  // The key is a device at home.

  std::mutex mutex_;  // It is held for a whole load, taken before the cache's, and protects the following fields.
  std::map<std::string, std::shared_ptr<mfs::Connection>> connections_;
  std::deque<Source> sources_;
};

}  // namespace omig::host
