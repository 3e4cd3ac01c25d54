// SPDX-License-Identifier: Apache-2.0
// The directories whose entries only home opens, because an open that it executes late has gone wrong there or could
// defeat a lock (docs/internals/cache.md). Any thread may use this class.
#pragma once

#include <algorithm>
#include <deque>
#include <mutex>
#include <string>
#include <string_view>

namespace omig::host {

class ContendedDirectories {
 public:
  // Both take the canonical path of an entry.
  void add_parent_of(std::string_view path) {
    constexpr size_t kMost = 64;
    const std::lock_guard lock(mutex_);
    std::erase(latest_, parent_of(path));
    latest_.emplace_front(parent_of(path));
    if (latest_.size() > kMost) latest_.pop_back();
  }
  bool has_parent_of(std::string_view path) const {
    const std::lock_guard lock(mutex_);
    return std::ranges::contains(latest_, parent_of(path));
  }

 private:
  static std::string_view parent_of(std::string_view path) { return path.substr(0, path.rfind('/')); }

  mutable std::mutex mutex_;
  std::deque<std::string> latest_;
};

}  // namespace omig::host
