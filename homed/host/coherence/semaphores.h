// SPDX-License-Identifier: Apache-2.0
// sem_trywait and sem_post on remote memory, which libomig.so announces with one instruction (lib/abi/direct_calls.h).
// These functions are for whoever the thread stands still for.
#pragma once

#include "homed/host/process/guest.h"
#include "homed/host/shared/instruction.h"

namespace omig::host {

// Returns the access that an instruction at a fault stands for. Another atomic one has libomig.so begin to announce.
std::optional<wire::Access> semaphore_access_of(GuestThread& thread, const Instruction& instruction,
                                                const user_regs_struct& regs);
// Notes that the thread has found this value when it tried to take the semaphore.
void note_semaphore_taken(GuestThread& thread, u64 address, u64 value);
// Notes the same for sem_wait, which is not announced, and takes it with an instruction that has found these bytes.
void note_semaphore_exchanged(GuestThread& thread, const Instruction& instruction, std::span<const u8> found);
// Posts a sem_post that cannot fail. Returns false if the thread has to wait for home's result.
bool post_semaphore(GuestThread& thread, u64 address);

}  // namespace omig::host
