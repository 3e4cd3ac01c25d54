// SPDX-License-Identifier: Apache-2.0
// Reads blocks of a guest's remote mappings, or only their digests.
#pragma once

#include <functional>

#include "homed/host/memory/pages.h"
#include "homed/host/net/deputy.h"
#include "homed/host/shared/block_store.h"

namespace omig::host {

struct ViewBlock {
  Range range;
  wire::PageDigest digest;  // It is all zeros if home cannot read the block.
  BlockStore::Bytes bytes;
};

class BlockReader {
 public:
  // `note_news` is called after every answer from home.
  explicit BlockReader(std::function<void()> note_news) : note_news_(std::move(note_news)) {}

  u64 capacity() const { return store_->capacity(); }
  // Sets the digest of each block to that of home's bytes. Home reads those of `later` after all others.
  void digest(Deputy& home, std::span<ViewBlock> blocks, std::span<ViewBlock> later = {});
  // Returns the address of the first page of this block that home cannot read, or else its end.
  u64 end_of_readable(Deputy& home, Range block);
  // Gives the blocks the bytes for their digests, and fetches at most `most_bytes` of those while `goes_on` is true. A
  // block that has changed gets a new digest, and those without bytes are removed. Returns how much has travelled.
  u64 fill(Deputy& home, std::vector<ViewBlock>* blocks, u64 most_bytes, const std::function<bool()>& goes_on);

 private:
  void fetch(Deputy& home, std::span<ViewBlock* const> blocks);

  const std::function<void()> note_news_;
  const std::shared_ptr<BlockStore> store_ = BlockStore::shared();
};

}  // namespace omig::host
