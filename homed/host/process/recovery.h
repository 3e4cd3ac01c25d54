// SPDX-License-Identifier: Apache-2.0
// What the host knows of a guest that can continue at home at any moment (docs/internals/checkpoints.md). Any thread
// may use this class.
#pragma once

#include "homed/host/process/guest.h"
#include "homed/host/process/held_calls.h"
#include "lib/wire/access.h"

namespace omig::host {

using GeneralRegisters = std::array<u64, wire::kCompletedRegisters>;
GeneralRegisters in_frame_order(const user_regs_struct& r);

class Recovery {
 public:
  explicit Recovery(GuestCache& cache) : held_(cache) {}

  HeldCalls& held() { return held_; }

  // Home has a checkpoint with these threads.
  void note_checkpoint(std::span<const image::Thread> threads);
  SteadyClock::time_point checkpoint_at() const;

  // A call is *covered* if its thread is about to make it in the checkpoint, and has executed nothing since.
  bool take_cover(HomeTid thread, u64 nr, const std::array<u64, 6>& args, u64 return_address);
  bool take_cover(HomeTid thread, const user_regs_struct& regs);  // The same holds for an instruction.
  void drop_cover(HomeTid thread);

  // A descriptor is *new* if a plain file has been opened for reading under it since the checkpoint.
  void set_new(HomeFd fd, bool is_new);
  bool is_new(HomeFd fd) const;

  // Covered calls write their output into the checkpoint, so home has pages that the host has not sent.
  void note_output(Range pages);
  Ranges take_outputs();

  // A call has waited so long for a checkpoint. `may_be_dear` is for a guest that is not to go home.
  void count_wait(SteadyClock::duration waited, bool may_be_dear);
  bool is_too_dear() const;

 private:
  HeldCalls held_;
  mutable std::mutex mutex_;  // Protects the following fields.
  std::map<i32, user_regs_struct> covers_;
  std::set<i32> new_fds_;
  Ranges outputs_;
  SteadyClock::time_point checkpoint_at_ = SteadyClock::now(), counted_at_ = checkpoint_at_;
  SteadyClock::duration excess_{};
  u32 waits_in_excess_ = 0, waits_in_vain_ = 0, covers_dropped_ = 0;
};

// Returns null unless the guest can continue at home at any moment.
inline Recovery* recovery_of(const Guest& guest) {
  return guest.protection.is_exact ? guest.protection.recovery.get() : nullptr;
}

inline bool has_held_calls(const Guest& guest) {
  Recovery* const recovery = recovery_of(guest);
  return recovery != nullptr && !recovery->held().is_empty();
}

// Tells home that what it has, or keeps aside, is a whole image. Returns 0 or -errno.
long declare_image(GuestThread& lead, const wire::KernelSigaction& last_action);

// The guest has just arrived.
void begin_recovery(Guest& guest);
// The frozen guest has outgrown --protect-mb or its home. `why` is said of it on its standard error.
void end_recovery(Guest& guest, std::string_view why = "is larger than --protect-mb");
// Returns true if a guest that goes home for this reason could stay away without its protection.
inline bool is_for_protection(std::string_view reason) { return reason.starts_with("it is protected, and"); }

}  // namespace omig::host
