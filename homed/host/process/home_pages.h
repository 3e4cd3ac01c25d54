// SPDX-License-Identifier: Apache-2.0
// The pages that a deputy has of its guest, outside of a checkpoint.
//
// A home with plenty of memory keeps those of large mappings, so that only changed ones have to return. They are given
// back with MADV_FREE: they count as available, and the kernel takes them as soon as it needs them.
#pragma once

#include "homed/host/process/guest.h"

namespace omig::host {

// Returns home's private mappings, without the command line, which ps still shows.
Ranges private_memory_at_home(const Guest& guest);
Ranges worth_keeping(const Guest& guest);
// Has the deputy call madvise for these ranges. Only its next call waits for that.
void advise_at_home(DeputyLink& deputy, const Ranges& ranges, int advice);
// Has the signal relay give these ranges back lazily, so that no call waits for that.
void keep_at_home(Guest& guest, DeputyLink& deputy, const Ranges& ranges);
// The guest is about to fork, and its deputy would have to copy the page tables of kept pages each time.
void drop_kept_pages(Guest& guest, DeputyLink& deputy);

}  // namespace omig::host
