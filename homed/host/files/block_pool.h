// SPDX-License-Identifier: Apache-2.0
// Holds blocks of files, and evicts the oldest. It stays small while files are only streamed. When an evicted block is
// needed again, it grows to the size that would have kept it, which is its refault distance. Its owner locks it.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "lib/base/types.h"

namespace omig::host {

using Block = std::shared_ptr<const std::string>;
using Blocks = std::vector<Block>;

class BlockPool {
 public:
  struct Slot {
    std::weak_ptr<const std::string> bytes;
    u64 request = 0;
    u64 kept_at = 0;  // The pool had taken so many bytes with this block.
  };
  using Slots = std::map<u64, Slot>;  // These are one file's, by number.

  explicit BlockPool(u64 least_bytes) : least_bytes_(least_bytes) {}

  // Without `has_travelled` the block is cheap to get again, and no reason to grow.
  void keep(const std::shared_ptr<Slots>& file, u64 number, Block block, bool has_travelled);
  // Grows so as to hold that much, or returns false.
  bool reserve(u64 bytes);
  // Sets how far it may grow, and evicts what is beyond that.
  void set_most_bytes(u64 bytes);
  bool has_grown() const { return limit_bytes_ > least_bytes_; }
  void clear();

 private:
  struct Entry {
    Block block;
    std::weak_ptr<Slots> file;
    u64 number = 0, kept_at = 0;
  };

  void evict();

  u64 least_bytes_, most_bytes_ = least_bytes_, limit_bytes_ = least_bytes_;
  u64 taken_bytes_ = 0, evicted_bytes_ = 0;
  std::deque<Entry> kept_, evicted_;  // The slots of the evicted ones still show a refault.
};

}  // namespace omig::host
