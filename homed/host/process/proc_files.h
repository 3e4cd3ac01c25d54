// SPDX-License-Identifier: Apache-2.0
// The descriptors through which a guest reads about itself in /proc. They are the real files at home, so they have the
// right attributes and go on working there. While the guest is away the host answers reads of them with text that it
// composes (syscall/proc_calls.cpp), and home keeps the offset. Any thread may use this class.
#pragma once

#include <atomic>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "homed/host/net/deputy.h"

namespace omig::host {

// Returns true if the path ends in the name of such a file.
bool has_composed_name(std::string_view path);
// The same for the one that is the guest's memory itself (syscall/memory_file.h).
bool is_memory_file(std::string_view path);

class ProcFiles {
 public:
  // One reading of a file from its start. It sees one text, however many calls it takes.
  struct Pass {
    std::string path;
    std::shared_ptr<const std::string> text;
    u64 offset = 0;
  };

  // A descriptor is only suspected: home is asked what it is at each use, so nobody has to follow its end.
  void suspect(HomeFd fd);
  void forget(HomeFd fd);
  bool is_suspected(HomeFd fd) const;
  std::vector<i32> suspected() const;
  bool has_memory_file(Deputy& home) const;

  // Returns the text of a pass through this file that has come so far, or null.
  std::shared_ptr<const std::string> text_at(HomeFd fd, const std::string& path, u64 offset) const;
  void note_pass(HomeFd fd, Pass pass);
  // The guest is frozen, and may read on in home's own text. This moves each offset to the same place in that.
  void settle(Deputy& home);

 private:
  std::atomic<bool> is_used_ = false;
  mutable std::mutex mutex_;  // Protects passes_.
  std::map<i32, Pass> passes_;
};

}  // namespace omig::host
