// SPDX-License-Identifier: Apache-2.0
// The process that serves one connection to this node's exports, with the rights of the client's user.
#pragma once

#include "lib/os/fd.h"

namespace omig::mfs {

// homed writes the grant (homed/api/mfs_exports.cpp) to the socket `homed`, and closes that to withdraw it. Returns the
// exit status.
int run_server(Fd connection, const Fd& homed);

}  // namespace omig::mfs
