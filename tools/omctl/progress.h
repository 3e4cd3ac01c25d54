// SPDX-License-Identifier: Apache-2.0
// The line that shows on a terminal how far a long command is.
#pragma once

#include "lib/client/client.h"

namespace omig {

// Returns the answer to `request`, which has been sent. If that takes more than a second and stderr is a terminal, a
// line there that begins with `what` shows the progress. The line is erased afterwards.
std::optional<Json> receive_with_progress(Client& client, const Json& request, const char* what);

}  // namespace omig
