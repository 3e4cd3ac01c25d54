// SPDX-License-Identifier: Apache-2.0
// Any stop ends a `sendfile` or `copy_file_range` with the count so far. Natively only a signal does that between
// regular files, so programs take one call for the whole copy.
#pragma once

#include <sys/types.h>

namespace omig::host {

// If the stop has cut such a copy at home, this sets its offsets back and makes the thread begin again. The same bytes
// then go to the same places.
void repeat_cut_copy(pid_t pid, pid_t tid);

}  // namespace omig::host
