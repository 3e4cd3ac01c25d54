// SPDX-License-Identifier: Apache-2.0
// The calls that a guest with remote mappings must not make in its own kernel unseen: those whose arguments may point
// into such a mapping, and a change of the action for SIGBUS. Any other guest has a small part of this filter, which is
// enough for named semaphores.
#pragma once

#include <array>
#include <span>
#include <vector>

#include "homed/host/sandbox/address_filter.h"
#include "lib/image/image.h"

namespace omig::host {

// A filter cannot be changed. So each one also covers these slots, for remote mappings that are made during the visit.
inline constexpr u64 kRemoteSlotBytes = u64{1} << 35;
inline constexpr u64 kRemoteSlotsStart = 0x4c0000000000;
inline constexpr u64 kRemoteSlotsEnd = kRemoteSlotsStart + 128 * kRemoteSlotBytes;
inline bool touches_remote_slots(const image::Vma& vma) {
  return vma.start < kRemoteSlotsEnd && vma.end > kRemoteSlotsStart;
}

std::span<const PointerArgument> pointers_of_local_calls();

bool is_futex_wait(u32 nr, const std::array<u64, 6>& args);

class SharingFilter {
 public:
  SharingFilter() = default;
  // With `has_slots` it is full even without remote mappings.
  SharingFilter(std::span<const image::Vma> vmas, bool has_slots);

  bool is_full() const { return is_full_; }
  bool is_empty() const { return addresses_.is_empty(); }
  // Returns instructions that go before the guest's ordinary filter, and fall through to it.
  std::vector<sock_filter> program() const;
  // Returns true if those instructions notify the host of this call.
  bool traps(u32 nr, const std::array<u64, 6>& args) const;

 private:
  std::span<const PointerArgument> pointers() const;
  std::span<const u32> always_trapped() const;

  AddressFilter addresses_;
  bool is_full_ = false;
};

}  // namespace omig::host
