// SPDX-License-Identifier: Apache-2.0
// Finds out without a trap that a path leads nowhere, as most do that a compiler tries (lib/abi/delegation.h).
#pragma once

#include "lib/abi/delegation.h"

namespace omig {

// Returns the length of the path up to the end of a name that is known to be absent, or 0.
u64 end_of_absent_name(const char* path, bool must_be_canonical);

}  // namespace omig
