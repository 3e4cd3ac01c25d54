// SPDX-License-Identifier: Apache-2.0
// Hands a frozen thread's state to the engine, which resumes the thread from its slot if the move is given up.
#pragma once

#include <sys/types.h>

#include "lib/image/image.h"

namespace omig::host {

// Returns false if the process' memory cannot be written, or if the thread's signal frame does not fit.
bool write_slot(pid_t pid, u32 slot, image::Thread thread);

}  // namespace omig::host
