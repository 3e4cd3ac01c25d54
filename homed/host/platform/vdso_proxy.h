// SPDX-License-Identifier: Apache-2.0
// A guest's vdso where the visited kernel's own cannot take the place of home's, because it is another build or tells
// another time of day.
//
// The program keeps a copy of home's vdso at its old address. Each function there jumps to a trampoline, which calls
// this kernel's vdso. Both lie in the engine's range, which no image includes. Home's data pages are inaccessible.
#pragma once

#include <sys/types.h>
#include <sys/user.h>

#include <map>
#include <span>
#include <string>
#include <vector>

#include "homed/host/platform/clock_shift.h"
#include "lib/base/error.h"

namespace omig::host {

std::span<const u8> own_vdso();

// Returns the offset of each function that a vdso exports under a name with "__vdso_", without that prefix. The bytes
// may come from another node.
std::map<std::string, u64> vdso_functions(std::span<const u8> vdso);

class VdsoProxy {
 public:
  // These are addresses in the process.
  struct Places {
    u64 copy = 0, trampolines = 0, local_vdso = 0;
  };
  static Expected<VdsoProxy> build(std::span<const u8> home_vdso, Places places,
                                   const std::optional<ClockShift>& shift);

  const Places& places() const { return places_; }
  const std::vector<u8>& copy() const { return copy_; }
  const std::vector<u8>& trampolines() const { return trampolines_; }

  // Returns true if a thread that has stopped there at home would go on in the middle of a jump of ours.
  bool is_inside_jump(u64 rip) const;
  // Returns true at the entry of a function that only home's kernel has. It raises SIGILL.
  bool is_missing_function(u64 rip) const;
  // Takes a stopped thread out of the code that exists only here: it will call the function again, which has no effect
  // but its result. Returns true if the registers have changed.
  bool leave(pid_t tid, user_regs_struct* regs) const;

 private:
  Places places_;
  std::vector<u8> copy_, trampolines_;
  std::vector<u64> entries_;  // Each is the address of a function in the copy, in the order of the slots.
  std::vector<u64> missing_;
};

}  // namespace omig::host
