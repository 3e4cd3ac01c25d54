// SPDX-License-Identifier: Apache-2.0
// Remembers a fact about each file for as long as the file does not change.
#pragma once

#include <sys/stat.h>

#include <array>
#include <map>
#include <mutex>
#include <optional>

#include "lib/base/types.h"

namespace omig::host {

// Several threads may use a memo at once.
template <class Value>
class FileMemo {
 public:
  static constexpr size_t kMostFiles = 4096;

  std::optional<Value> find(const struct stat& file) const {
    const std::lock_guard lock(mutex_);
    const auto found = entries_.find({file.st_dev, file.st_ino});
    if (found == entries_.end() || found->second.version != version_of(file)) return std::nullopt;
    return found->second.value;
  }

  // A full memo starts afresh, which is rare enough to need no record of use.
  void remember(const struct stat& file, Value value) {
    const std::lock_guard lock(mutex_);
    if (entries_.size() >= kMostFiles) entries_.clear();
    entries_[{file.st_dev, file.st_ino}] = {version_of(file), std::move(value)};
  }

 private:
  using Version = std::array<i64, 5>;
  struct Entry {
    Version version;
    Value value;
  };

  static Version version_of(const struct stat& file) {
    return {file.st_size, file.st_mtim.tv_sec, file.st_mtim.tv_nsec, file.st_ctim.tv_sec, file.st_ctim.tv_nsec};
  }

  mutable std::mutex mutex_;  // Protects entries_.
  std::map<std::pair<dev_t, ino_t>, Entry> entries_;
};

}  // namespace omig::host
