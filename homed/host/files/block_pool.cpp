// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/block_pool.h"

#include <malloc.h>

#include <algorithm>

namespace omig::host {

// What is only streamed through a pool that has grown makes it shrink again.
void BlockPool::keep(const std::shared_ptr<Slots>& file, u64 number, Block block, bool has_travelled) {
  constexpr u64 kOverheadBytes = 256, kStreamedPerReleased = 8;
  const u64 bytes = kOverheadBytes + block->size();
  Slot& slot = (*file)[number];
  taken_bytes_ += bytes;
  if (has_travelled && slot.kept_at != 0 && slot.bytes.expired()) reserve(taken_bytes_ - slot.kept_at);
  slot = {.bytes = block, .kept_at = taken_bytes_};
  kept_.push_back({std::move(block), file, number, taken_bytes_});
  if (taken_bytes_ - evicted_bytes_ > limit_bytes_)
    limit_bytes_ -= std::min(bytes / kStreamedPerReleased, limit_bytes_ - least_bytes_);
  evict();
}

bool BlockPool::reserve(u64 bytes) {
  const u64 with_margin = bytes + bytes / 8;
  if (with_margin > most_bytes_) return false;
  limit_bytes_ = std::max(limit_bytes_, with_margin);
  return true;
}

void BlockPool::set_most_bytes(u64 bytes) {
  most_bytes_ = std::max(bytes, least_bytes_);
  if (limit_bytes_ <= most_bytes_) return;
  limit_bytes_ = most_bytes_;
  evict();
  malloc_trim(0);
}

void BlockPool::clear() {
  kept_.clear();
  evicted_.clear();
  evicted_bytes_ = taken_bytes_;
  if (has_grown()) malloc_trim(0);
  limit_bytes_ = least_bytes_;
}

void BlockPool::evict() {
  constexpr size_t kMostRemembered = 32'768;
  for (; taken_bytes_ - evicted_bytes_ > limit_bytes_; kept_.pop_front()) {
    evicted_bytes_ = kept_.front().kept_at;
    evicted_.emplace_back(std::move(kept_.front())).block.reset();
  }
  for (; evicted_.size() > kMostRemembered; evicted_.pop_front()) {
    const Entry& oldest = evicted_.front();
    const std::shared_ptr<Slots> file = oldest.file.lock();
    if (!file) continue;
    const auto slot = file->find(oldest.number);
    if (slot != file->end() && slot->second.kept_at == oldest.kept_at && slot->second.request == 0) file->erase(slot);
  }
}

}  // namespace omig::host
