// SPDX-License-Identifier: Apache-2.0
// The first bytes of a pipe, which the deputy has copied and left there. The guest's reads take them from here, and
// home then drops as many. So nothing is lost when the guest moves, forks or ends.
#pragma once

#include <algorithm>
#include <string>
#include <utility>

#include "lib/base/types.h"

namespace omig::host {

class PipeInput {
 public:
  // With less than the pipe's 64 KiB, the next copy finds bytes while the writer fills it again.
  static constexpr u64 kMostBytes = 48 << 10, kLargestRead = kMostBytes / 3;

  // A copy is worth its round trip once home has filled several reads in a row. Each in vain makes that row longer.
  bool is_streaming() const { return full_reads_ >= full_reads_needed_; }
  void note_read_at_home(u64 wanted, i64 result) {
    full_reads_ = std::cmp_equal(result, wanted) && wanted <= kLargestRead ? full_reads_ + 1 : 0;
    read_size_ = std::min(wanted, kLargestRead);
  }

  // Forgets the last copy, and returns the size for the next.
  u64 begin_copy() {
    clear();
    return std::min(4 * std::max(std::exchange(taken_, 0), 2 * read_size_), kMostBytes);
  }
  void set(std::string bytes, u64 knowledge) {
    bytes_ = std::move(bytes);
    knowledge_ = knowledge;
    taken_ = 0;
  }
  void clear() { bytes_.clear(); }

  // News may tell that somebody else has read from the pipe.
  bool has(u64 wanted, u64 knowledge) const { return knowledge_ >= knowledge && taken_ + wanted <= bytes_.size(); }
  std::string next(u64 wanted) const { return bytes_.substr(taken_, wanted); }
  void take(u64 wanted) {
    if (taken_ != 0) full_reads_needed_ = 1;
    taken_ += read_size_ = wanted;
  }
  void note_miss() {
    constexpr u32 kLongestRow = 256;
    full_reads_ = 0;
    full_reads_needed_ = std::min(2 * full_reads_needed_, kLongestRow);
  }

 private:
  std::string bytes_;
  u64 knowledge_ = 0, taken_ = 0, read_size_ = 0;
  u32 full_reads_ = 0, full_reads_needed_ = 8;
};

}  // namespace omig::host
