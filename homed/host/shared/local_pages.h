// SPDX-License-Identifier: Apache-2.0
// This node's copies of the pages that a guest has borrowed or replicated.
//
// Each view maps a memfd that the host holds too, under a userfaultfd that raises SIGBUS for a missing page and for a
// store to a protected one. So the host gives, protects and takes pages while the guest runs.
#pragma once

#include <set>
#include <span>
#include <vector>

#include "homed/host/memory/pages.h"
#include "lib/base/error.h"

namespace omig::host {

class LocalPages {
 public:
  struct View {
    Range range;
    u64 offset = 0;
    Fd memory;
    bool hides_pages = false;  // A page of its file shows only once the host has mapped it into this very view.
    bool is_empty = true;      // Its file gets a size only with its first page.
  };

  LocalPages() = default;
  // The guest must be stopped, and `userfaultfd` new.
  static Expected<LocalPages> arm(Fd userfaultfd, std::vector<View> views);
  // Drops all pages. The mappings are then as empty as those that are not lent, also for children.
  void disarm();

  std::vector<Range> views() const;
  // Returns the view that contains this address, or an empty range.
  Range range_of(u64 address) const;
  bool add_view(View view);
  void remove_view(Range range);

  // Each range must lie in one view. New pages are protected.
  bool install(u64 address, std::span<const u8> bytes);
  // Maps pages that the view hides. That fails before Linux 6.4, which can_remap() then tells.
  bool remap(Range range);
  bool can_remap() const { return can_remap_; }
  bool protect(Range range, bool is_protected);
  bool read(u64 address, std::span<u8> bytes) const;
  bool drop(Range range);
  // It leaves the views that start at these addresses.
  void drop_all(const std::set<u64>& except = {});

 private:
  const View* view_of(u64 address) const;

  Fd userfaultfd_;
  std::vector<View> views_;
  bool can_remap_ = true;
};

}  // namespace omig::host
