// SPDX-License-Identifier: Apache-2.0
// Lends a stopped thread to its tracer for injected calls.
#pragma once

#include "homed/host/ptrace/trace.h"

namespace omig::host {

// Blocks all signals of the thread. Its registers and its mask are put back at the end of the scope.
class SavedRegisters {
 public:
  explicit SavedRegisters(pid_t tid)
      : tid_(tid), is_saved_(get_registers(tid, &regs_) && get_mask(tid, &mask_) && set_mask(tid, ~0ULL)) {}
  ~SavedRegisters() {
    if (!is_saved_) return;
    set_registers(tid_, regs_);
    set_mask(tid_, mask_);
  }
  SavedRegisters(const SavedRegisters&) = delete;
  SavedRegisters& operator=(const SavedRegisters&) = delete;

  // Returns false if the thread has died.
  explicit operator bool() const { return is_saved_; }

 private:
  const pid_t tid_;
  user_regs_struct regs_{};
  u64 mask_ = 0;
  const bool is_saved_;
};

}  // namespace omig::host
