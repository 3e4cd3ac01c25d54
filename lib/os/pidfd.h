// SPDX-License-Identifier: Apache-2.0
#pragma once

#include <sys/syscall.h>

#include "lib/os/fd.h"

namespace omig {

// Returns no descriptor, and sets errno, if that process has ended and has been waited for.
inline Fd pidfd_of(pid_t pid) { return Fd(static_cast<int>(syscall(SYS_pidfd_open, pid, 0))); }

}  // namespace omig
