// SPDX-License-Identifier: Apache-2.0
// Checkpoints for which home lacks the memory (lib/image/disk_checkpoint.h).
#pragma once

#include "preload/engine/state.h"

namespace omig::engine {

long begin_stage(u64 resident_bytes);      // See wire::kBeginStageCall.
long map_on_disk(u64 address, u64 bytes);  // See wire::kMapOnDiskCall.
long create_checkpoint_file();             // Returns the descriptor of an empty file that has no name any more.

// Turns the files into memory if there is room. Returns true if the program may run.
bool load_from_disk();
// Returns when the program may run. A mover may take the thread away meanwhile.
void park_while_on_disk(SlotBlock& b);

}  // namespace omig::engine
