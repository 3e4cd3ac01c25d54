// SPDX-License-Identifier: Apache-2.0
// Pages that travel together (lib/wire/pages.h): collecting them from a process, compressing them, taking them apart.
#pragma once

#include <memory>
#include <optional>

#include "homed/host/memory/pages.h"
#include "lib/wire/pages.h"

namespace omig::host {

// Memory for the bytes of one batch, with room in front of them for its head, its runs and a frame's header.
class BatchBuffer {
 public:
  u8* data() const { return storage_.get() + kHeadroom; }

 private:
  static constexpr size_t kHeadroom = kPageSize;
  static_assert(wire::kMostBatchMessage - wire::kBatchBytes + sizeof(wire::Frame) <= kPageHeadroom);
  static_assert(kPageHeadroom <= kHeadroom);
  std::unique_ptr<u8[]> storage_ = std::make_unique_for_overwrite<u8[]>(kHeadroom + wire::kBatchBytes);
};

class PageBatch {
 public:
  using Filter = std::function<bool(u64 address, std::span<const u8> page)>;

  std::span<const wire::PageRun> runs() const { return runs_; }
  std::span<u8> bytes() const { return {buffer_.data(), bytes_}; }
  PageRuns pages() const { return {runs(), bytes()}; }

  // Makes the batch stand for these pages, part by part, and calls `use` for each until that returns false.
  bool for_each_of(const Ranges& pages, const std::function<bool()>& use);
  // Fills the batch from a process, whose /proc/PID/mem is `mem`. Pages that are not mapped any more are left out.
  void read(pid_t pid, const Fd& mem);
  // The same, but slower. read() gives the process its own copy of each page that it shares with relatives.
  void read_shared(const Fd& mem);
  void keep_if(const Filter& is_wanted);

 private:
  void clear();
  // Adds as much of the range as fits, and returns the rest.
  Range add(Range range);

  BatchBuffer buffer_;
  std::vector<wire::PageRun> runs_;
  size_t bytes_ = 0;
};

// Returns false unless the process has taken all of them.
bool write_pages(pid_t pid, std::span<const wire::PageRun> runs, std::span<const u8> bytes);

// Makes messages of batches. It compresses while the socket has a backlog that is the network's doing, for only then is
// the time for that not taken from sending.
class BatchEncoder {
 public:
  // The result has room for a wire::Frame before it, and is valid until the batch or this object is used again.
  std::span<u8> encode_for(int socket, const PageRuns& batch);
  std::span<u8> encode(const PageRuns& batch, bool compresses);

 private:
  bool is_link_the_limit(int socket);

  BatchBuffer compressed_;
  u32 widest_window_ = 0;
  u32 to_skip_ = 0, skipped_last_ = 0;  // Batches are not tried for a while after one that did not shrink.
};

class BatchDecoder {
 public:
  struct Pages {
    std::span<const wire::PageRun> runs;
    std::span<const u8> bytes;
  };
  // Returns nothing if the message is malformed. The result is valid as long as the message and this object are.
  std::optional<Pages> decode(std::span<const u8> message);

 private:
  std::array<wire::PageRun, wire::kBatchPages> runs_;
  BatchBuffer plain_;
};

}  // namespace omig::host
