// SPDX-License-Identifier: Apache-2.0
// Serves the deputies of programs that have sandboxed themselves (docs/internals/links.md#sandboxed-programs).
#pragma once

#include "homed/api/operation_table.h"

namespace omig {
struct Daemon;
}

namespace omig::api {

// The caller's mover does the work, so it has only that user's rights and cannot block homed.
awaitable<Json> broker(Daemon& d, const Request& request);

}  // namespace omig::api
