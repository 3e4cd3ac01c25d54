// SPDX-License-Identifier: Apache-2.0
// A JVM's performance counters travel with it as a segment. This stores what it has changed to the file at home, where
// jstat reads it. Only the tracer may use this class, and not while the guest is being frozen.
#pragma once

#include <vector>

#include "lib/image/image.h"

namespace omig::host {

class Guest;

class JvmCounters {
 public:
  // This is called before the guest runs.
  void adopt(const Guest& guest, const image::Image& image);
  void send_changes(Guest& guest);

 private:
  image::Vma view_;        // Home has this mapping of them.
  std::vector<u64> sent_;  // It is empty if the guest has none.
};

}  // namespace omig::host
