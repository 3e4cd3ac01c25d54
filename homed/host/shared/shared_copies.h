// SPDX-License-Identifier: Apache-2.0
// The files that a guest maps shared for reading, and of which it has a copy. The guest goes home when one of them
// changes (copy_checks.h). Any thread may use this class.
#pragma once

#include <atomic>
#include <chrono>
#include <map>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "lib/image/image.h"

namespace omig::host {

class SharedCopies {
 public:
  using Clock = std::chrono::steady_clock;
  // Installed files are those of packages (is_installed_file). All others are data.
  enum class Kind { data, installed };
  // This counts the occasions on which the guest may have learned of a change.
  struct Knowledge {
    u64 news = 0, names = 0;
    bool operator==(const Knowledge&) const = default;
  };

  // `now_s` is home's time of day.
  void adopt(const image::Image& image, i64 now_s);
  void inherit(const SharedCopies& parent);
  void add(const std::string& path, i64 now_s);

  bool has_data() const { return has_data_; }
  // Returns their paths at home. A file stays among them for the rest of the visit.
  std::vector<std::string> paths(Kind kind) const;
  // Returns true if the file that home has under one of those paths is the one that was copied, and has not changed.
  bool is_current(const std::string& path, u64 inode, i64 ctime_s);

  // All copies of data were current when the guest knew this much.
  void note_checked(Knowledge knowledge);
  bool is_checked(Knowledge knowledge) const;
  Clock::time_point checked_at() const;

  // Only the tracer uses these.
  struct {
    Clock::time_point at = Clock::now();
    u64 cpu_ns = 0;
    bool is_running = false;
  } periodic_check;

 private:
  struct Copy {
    Kind kind = Kind::data;
    i64 unchanged_since_s = 0;
    u64 inode = 0;  // It is 0 before the first check.
  };

  std::atomic<bool> has_data_ = false;
  mutable std::mutex mutex_;  // Protects the following fields.
  std::map<std::string, Copy> copies_;
  std::optional<Knowledge> checked_;
  Clock::time_point checked_at_;
};

}  // namespace omig::host
