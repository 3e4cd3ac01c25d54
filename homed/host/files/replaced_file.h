// SPDX-License-Identifier: Apache-2.0
// The contents of a file that the guest has opened here, and whose name was given to another before home could open it.
#pragma once

#include "homed/host/files/open_file.h"
#include "homed/host/net/deputy.h"

namespace omig::host {

Block block_of(const OpenFile::Deferred& open, u64 at);
// Gives the descriptor's copy the mode and times of its original. Returns the batch that does so.
u64 complete_copy(Outbox& outbox, OpenFile& file);
// The mappings of a descriptor that has been closed stand for an empty memfd by now. This gives them a copy.
void map_copy(Deputy& home, const OpenFile::Deferred& open);

}  // namespace omig::host
