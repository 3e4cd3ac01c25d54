// SPDX-License-Identifier: Apache-2.0
// The files that a guest maps shared for reading, and of which it has a copy. The copy would miss the guest's own
// writes, so the guest goes home to open such a file for writing. Any thread may use this class.
#pragma once

#include <mutex>
#include <set>
#include <string>

#include "lib/image/image.h"

namespace omig::host {

struct Request;
struct Verdict;

class SharedCopies {
 public:
  void adopt(const image::Image& image);
  void inherit(const SharedCopies& parent) { paths_ = parent.paths(); }
  void add(const std::string& path);
  // Returns their paths at home. A file stays among them for the rest of the visit.
  std::set<std::string> paths() const;

 private:
  mutable std::mutex mutex_;  // Protects paths_.
  std::set<std::string> paths_;
};

// This applies to every call. It returns Verdict::forward() if the call may go on.
Verdict guard_shared_copies(Request& request);

}  // namespace omig::host
