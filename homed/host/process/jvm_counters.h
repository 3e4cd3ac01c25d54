// SPDX-License-Identifier: Apache-2.0
// A JVM's performance counters travel with it as a segment. This stores what it has changed to the file at home, where
// jstat reads it. Only the tracer may use this class.
#pragma once

#include <vector>

#include "lib/image/image.h"

namespace omig::host {

class Guest;

class JvmCounters {
 public:
  static constexpr u64 kMostBytes = 2U << 20;  // This is the limit of -XX:PerfDataMemorySize.

  // This is called before the guest runs.
  void adopt(const Guest& guest, const image::Image& image);
  // Both nodes have just made this mapping, which holds `words`.
  void note_mapped(const image::Vma& view, std::vector<u64> words);
  // Adds that mapping to the frozen guest's list of those at home.
  void update_home_layout(std::vector<image::Vma>* at_home);
  // The guest must not be in a freeze.
  void send_changes(Guest& guest);

 private:
  image::Vma view_;        // Home has this mapping of them.
  std::vector<u64> sent_;  // It is empty if the guest has none.
  bool is_view_new_ = false;
};

}  // namespace omig::host
