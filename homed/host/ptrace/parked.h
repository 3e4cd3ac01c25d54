// SPDX-License-Identifier: Apache-2.0
// Threads that wait in the engine because their memory is on disk (lib/image/disk_checkpoint.h).
#pragma once

#include <sys/types.h>

#include "lib/image/image.h"

namespace omig::host {

bool is_parked(const user_regs_struct& regs);
u32 slot_of_parked(const user_regs_struct& regs);
// Replaces what was captured of a parked thread with the state in which the program is to continue.
bool read_parked_state(pid_t pid, image::Thread* thread);

}  // namespace omig::host
