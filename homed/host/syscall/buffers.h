// SPDX-License-Identifier: Apache-2.0
// The buffers of a guest's call, and what becomes of the call if they are not all there.
#pragma once

#include <sys/uio.h>

#include <optional>
#include <vector>

#include "homed/host/syscall/request.h"

namespace omig::host {

inline constexpr u64 kMostBytesPerCall = 0x7ffff000;  // MAX_RW_COUNT

// This takes a read or a write of any kind. There are no buffers if the kernel would refuse their list.
std::vector<iovec> buffers_of(const Request& request);
std::optional<u64> offset_of_read(const Request& request);

// What the kernel does with data that ends in a fault depends on the kind of file, and a deputy's buffer has no such
// end. So this sends the process home, unless the outcome can be worked out here. `unreadable` are the inputs that
// could not be gathered whole.
Verdict check_buffers(const Request& request, std::span<const iovec> unreadable, const syscalls::Prepared& call);

// Home has read more of a regular file than the buffers could take. This gives the rest back, and returns the count
// that did fit. For other files it returns -EFAULT.
Verdict shorten_read(Request& request);

}  // namespace omig::host
