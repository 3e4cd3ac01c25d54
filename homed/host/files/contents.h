// SPDX-License-Identifier: Apache-2.0
// Gets the bytes of stable files for one guest: from memory, from this node's disk if that has the same, straight from
// a shared file's server, or as a stream from the file server. Any thread may use this class.
#pragma once

#include "homed/host/files/direct_reads.h"
#include "homed/host/files/prefetch.h"
#include "homed/host/files/read_streams.h"

namespace omig::host {

// Returns null if the block at `at`, of a file of that size, cannot be read.
Block read_block(int fd, u64 at, u64 size);

class Contents {
 public:
  struct Range {
    u64 at = 0, bytes = 0;  // These lie within the file.
    u64 ahead = 0;          // So many more are likely to be read next.

    // Returns the range's bytes in the blocks that read() has returned for it. Those may end earlier.
    std::vector<std::string_view> pieces_in(const Blocks& blocks) const;
  };

  Contents(NameCache* cache, HomeTid pid, std::string store, std::string node, Prefetcher& prefetcher)
      : cache_(cache),
        pid_(pid),
        store_(std::move(store)),
        prefetcher_(prefetcher),
        direct_(std::make_shared<DirectReads>(cache, pid, std::move(node))) {}

  // Returns the blocks that hold the range. Without them it would have to block, or the file has changed.
  std::optional<Blocks> read(const NodePtr& file, Range range, bool may_block);
  // Returns a whole copy that can be mapped, or null. Without `may_travel` only what this node has will do.
  // `now_s` is home's time.
  std::shared_ptr<const Fd> copy(const NodePtr& file, bool may_travel, i64 now_s);
  // Returns the copy in the store. Without one the start of the file is asked for, because it is about to be read.
  std::shared_ptr<const Fd> stored_or_expected(const NodePtr& file);
  // The guest is about to begin, so the files that its join has hinted at can travel while it sets itself up.
  void expect_inputs();
  // The guest maps the file through this inode of the host's (store/paged_files.h).
  void note_paged(u64 inode, const NameRef& file);
  // Returns the file behind such an inode.
  NameRef paged(u64 inode) const;
  // Returns the digest in hex if home has sent it, and otherwise an empty string.
  std::string known_hash(const NameNode& file) const;
  std::optional<Blocks> if_all_here(const NameNode& file) const;
  u64 bytes_to_fill_link() const;
  bool is_dense(const NameNode& file) const;
  // This file has been delegated, which is revoked when it changes.
  void note_delegation(NameNode& file, const std::shared_ptr<Delegation>& delegation);
  const DirectReads& direct() const { return *direct_; }

 private:
  u64 request(NameNode& file, u64 from, u64 to, u64 most_blocks = UINT64_MAX);
  void request_around(NameNode& file, const Range& range, u64 before);
  std::optional<FileDigest> hash_of(NameNode& file);
  bool load_from_this_node(const NodePtr& node, Range range);

  NameCache* const cache_;
  const HomeTid pid_;
  const std::string store_;
  Prefetcher& prefetcher_;
  const std::shared_ptr<DirectReads> direct_;
  std::map<u64, NameRef> paged_;  // The cache's lock protects these two.
  ReadStreams streams_;
};

}  // namespace omig::host
