// SPDX-License-Identifier: Apache-2.0
// The library's side of the delegation area (lib/abi/delegation.h).
#pragma once

#include "lib/abi/delegation.h"
#include "preload/direct_calls.h"

namespace omig {

inline volatile direct::DelegationArea& delegation_area() {
  return *reinterpret_cast<direct::DelegationArea*>(direct::kDelegationAddress);
}

// At home the page is the anchor, so its magic number is read last.
inline bool has_delegation_area() {
  return guest_page != nullptr && guest_page->has_delegation_area != 0 && guest_page->anchor_magic == 0;
}

inline bool may_be_delegated(int fd) { return has_delegation_area() && delegation_area().file.fd == fd; }

// A bad pointer must give EFAULT and not a signal, so the kernel is asked first.
bool is_accessible(const void* memory, u64 bytes, u64 advice);
// The first byte must be readable. Returns 0 if the kernel would find the path too long, or could not read its end.
u64 length_of_path(const char* path);

// Returns what `read` would, or -1 if the call has to take its usual way.
long read_directly(int fd, void* bytes, u64 count);

}  // namespace omig
