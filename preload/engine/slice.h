// SPDX-License-Identifier: Apache-2.0
// A deputy has a short time slice, so that it answers at once on a busy home. The program never sees that slice.
#pragma once

#include "lib/base/types.h"

namespace omig::engine {

// Changes the calling thread, unless its user has chosen a policy or a slice. New threads and children inherit it.
void shorten_slice();
// Undoes that for a thread, where 0 is the caller.
void restore_slice(u64 tid = 0);
// Corrects the result of a sched_getattr that has succeeded.
void hide_slice(u64 attributes);

}  // namespace omig::engine
