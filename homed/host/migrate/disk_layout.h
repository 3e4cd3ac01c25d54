// SPDX-License-Identifier: Apache-2.0
// Which mappings of a checkpoint home keeps in files (lib/image/disk_checkpoint.h).
#pragma once

#include "homed/host/memory/pages.h"

namespace omig::host {

class DiskLayout {
 public:
  DiskLayout() = default;  // All of it is memory.
  // Chooses among the mappings of this frozen process.
  DiskLayout(pid_t pid, std::span<const image::Vma> guest);

  bool has(u64 address) const { return boost::icl::contains(on_disk_, address); }
  const Ranges& ranges() const { return on_disk_; }

  // Returns home's mappings for image::plan_layout, which replaces those that are marked as files. A file stays only if
  // it is still wanted, and the changes since the last checkpoint are `tracked`.
  std::vector<image::Vma> before(std::vector<image::Vma> home, const Ranges& tracked) const;
  // Returns the plan's result as home has it.
  std::vector<image::Vma> after(std::vector<image::Vma> result) const;

 private:
  Ranges on_disk_, in_memory_;
};

}  // namespace omig::host
