// SPDX-License-Identifier: Apache-2.0
// What must happen before a call of a guest that borrows pages, or that has copies of shared files.
#pragma once

#include "homed/host/syscall/request.h"

namespace omig::host {

// Returns what becomes of the call, or nothing if it may go on as that of any guest with remote memory.
std::optional<Verdict> guard_borrowed_pages(Request& request);

// This applies to every call. It sets Request::shared_copy, and returns Verdict::forward() if the call may go on.
Verdict guard_shared_copies(Request& request);

}  // namespace omig::host
