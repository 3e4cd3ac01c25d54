// SPDX-License-Identifier: Apache-2.0
// The views of files that nobody can change without the file server's report. The digests of their blocks hold until
// then, also for later mappings, so home need not compute them again. Any thread may use this class.
#pragma once

#include <deque>
#include <set>

#include "homed/host/shared/block_reader.h"

namespace omig::host {

struct FileVersion {
  std::shared_ptr<const void> identity;
  // It returns true if the guest cannot have learned of a change. It is called without a lock.
  std::function<bool(bool may_block)> is_current;
};

class WatchedViews {
 public:
  void add(Range range, u64 offset, FileVersion version);
  void remove(Range range);

  // Sets the blocks' digests from memory if it has them all, and otherwise calls `ask_home` for that.
  void digest(std::span<ViewBlock> blocks, const std::function<void()>& ask_home);
  // Returns true if these blocks are known to still have their digests.
  bool are_current(std::span<const ViewBlock> blocks, bool may_block);

 private:
  using Extent = std::pair<u64, u64>;  // These are an offset in the file and a length.
  struct File {
    const FileVersion version;
    std::map<Extent, wire::PageDigest> digests;
  };
  struct View {
    Range range;
    u64 offset = 0;
    std::shared_ptr<File> file;

    Extent extent_of(const ViewBlock& block) const {
      return {offset + block.range.lower() - range.lower(), length(block.range)};
    }
  };
  using Views = std::vector<std::shared_ptr<const View>>;

  // Returns the view of each block, or none at all if one is not watched.
  Views views_of(std::span<const ViewBlock> blocks);
  static bool have_current_files(const Views& views, bool may_block);
  bool recall(const Views& views, std::span<ViewBlock> blocks);

  std::mutex mutex_;  // Protects the following fields, and the digests.
  Views views_;
  std::deque<std::shared_ptr<File>> recent_;
};

}  // namespace omig::host
