// SPDX-License-Identifier: Apache-2.0
// What the open descriptors of a process mean for its move.
#pragma once

#include <sys/types.h>

#include <map>
#include <string>
#include <vector>

#include "lib/base/error.h"
#include "lib/base/types.h"

namespace omig {

// The descriptors are listed once, by the constructor.
class OpenDescriptors {
 public:
  explicit OpenDescriptors(pid_t pid);

  Expected<> check_movable() const;
  // Returns the signals that its signalfds read.
  u64 signalfd_mask() const;
  size_t size() const { return all_.size(); }
  bool has_direct_io() const;
  // Returns true if a read of one of its files may take hold of the buffer's pages first, and fill them later.
  // `mounts` remembers for later calls which mounts do that.
  bool may_read_directly(std::map<u64, bool>* mounts) const;
  // Returns the descriptors of files in its own /proc directory whose paths are wanted.
  std::vector<i32> of_own_proc_files(bool (*is_wanted)(std::string_view path)) const;

 private:
  struct Descriptor {
    i32 fd = 0;
    std::string target;  // This is cut short where it is too long to be of interest.
  };
  u64 info(const Descriptor& descriptor, std::string_view name, int base) const;

  std::string directory_;
  std::vector<Descriptor> all_;
};

}  // namespace omig
