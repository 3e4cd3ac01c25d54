// SPDX-License-Identifier: Apache-2.0
// Lets a deputy read memory in place although another process may truncate its file, or another thread unmap it.
#pragma once

#include "lib/wire/pages.h"

namespace omig::engine {

// Returns false if `work` has faulted in `pages` or could not be guarded. It may be abandoned at any instruction, so it
// must hold nothing. The program's signals and actions are left as they were.
bool run_guarded(const wire::PageRun& pages, void (*work)(const void* argument), const void* argument);

}  // namespace omig::engine
