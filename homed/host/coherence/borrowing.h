// SPDX-License-Identifier: Apache-2.0
// What a guest that borrows pages must do before its faults, calls and moves (docs/internals/lending.md).
#pragma once

#include "homed/host/process/guest.h"
#include "homed/host/shared/instruction.h"
#include "lib/image/anchor.h"

namespace omig::host {

// These wait on a worker while the thread stands still.

// Returns null, or why only home can execute the access. The thread repeats its instruction, also if a freeze or a
// signal has ended the wait. `was_contended` is set if it has had to wait for a single page that another guest had.
const char* borrow_for_fault(GuestThread& thread, const std::optional<Instruction>& instruction,
                             const user_regs_struct& regs, u64 address, bool* was_contended);
// Tells home's homed why the guest is about to come home, so that it may lend the memory.
void note_remote_use(Deputy& home, RemoteUse use);
// Returns false if a freeze or a signal has ended the wait.
bool await_pages_at_home(Guest& guest, u64 address, u64 bytes);
// `home` is a link that the caller may use.
void write_back_pages(Guest& guest, Deputy& home);
// This does the same before a call, and counts it as an access. It returns the reason to go home
// if the guest waits too much for those.
std::optional<std::string> write_back_for_call(Guest& guest, Deputy& home);

// The guest is frozen on its way home, where nothing would keep it from pages that others have borrowed.
Expected<> end_lending(Guest& guest);

}  // namespace omig::host
