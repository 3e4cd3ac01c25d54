// SPDX-License-Identifier: Apache-2.0
// Serves /proc/self/mem, through which Julia's compiler writes its code. The descriptor is the real one at home, where
// it stands for the deputy's memory, so no transfer may be forwarded.
#pragma once

#include "homed/host/syscall/request.h"

namespace omig::host {

// Returns true if the first argument has been found to be the guest's memory file.
bool is_known_memory_file(const Request& request);
// Takes any read or write of that file, on a worker. All but a whole pread or pwrite sends the process home.
Verdict use_memory_file(Request& request);

}  // namespace omig::host
