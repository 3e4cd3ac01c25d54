// SPDX-License-Identifier: Apache-2.0
// Lets a call of a protected guest reach home only in a way that leaves the checkpoint there valid: home can undo it,
// it is held until the next checkpoint, or it is covered (docs/internals/checkpoints.md).
#pragma once

#include "homed/host/process/recovery.h"
#include "homed/host/syscall/request.h"

namespace omig::host {

// This takes the place of dispatch().
Verdict dispatch_protected(Request& request, Recovery& recovery);
void note_protected_result(const Request& request, Recovery& recovery, i64 result);

// Has home enter the call's outcome in the checkpoint.
void add_completion(const Request& request, syscalls::Prepared* call);
// Sends the held calls, which exit_group then carries out.
void stage_held_calls(Request& request);

}  // namespace omig::host
