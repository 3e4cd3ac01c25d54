// SPDX-License-Identifier: Apache-2.0
// The library's side of the access log (lib/abi/access_log.h).
#pragma once

#include "lib/abi/access_log.h"

namespace omig {

// A call with this path has just succeeded. Any thread or signal handler may call this.
void log_access(char kind, const char* path);

}  // namespace omig
