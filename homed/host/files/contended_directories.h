// SPDX-License-Identifier: Apache-2.0
// The directories whose entries only home opens, because an open that it executes late has gone wrong there or could
// defeat a lock (docs/internals/cache.md). Any thread may use this class.
#pragma once

#include <algorithm>
#include <deque>
#include <mutex>
#include <string>

#include "homed/host/fileserver/name_protocol.h"

namespace omig::host {

class ContendedDirectories {
 public:
  // Both take the canonical path of an entry.
  void add_parent_of(const std::string& path) {
    constexpr size_t kMost = 64;
    const std::lock_guard lock(mutex_);
    std::erase(latest_, directory_of(path));
    latest_.push_front(directory_of(path));
    if (latest_.size() > kMost) latest_.pop_back();
  }
  bool has_parent_of(const std::string& path) const {
    const std::lock_guard lock(mutex_);
    return !latest_.empty() && std::ranges::contains(latest_, directory_of(path));
  }

 private:
  mutable std::mutex mutex_;
  std::deque<std::string> latest_;
};

}  // namespace omig::host
