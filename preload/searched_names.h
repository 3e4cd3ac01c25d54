// SPDX-License-Identifier: Apache-2.0
// Answers without a trap for the paths that a compiler tries, of which most lead nowhere (lib/abi/delegation.h).
#pragma once

#include "lib/abi/delegation.h"

namespace omig {

// Returns the length of the path up to the end of a name that is known to be absent, or 0.
// A bad pointer makes realpath fault too, and it needs a canonical path.
u64 end_of_absent_name(const char* path, bool is_for_realpath);
// Returns the length of a path that is known to exist and to be canonical, or 0.
u64 length_of_real_path(const char* path);

}  // namespace omig
