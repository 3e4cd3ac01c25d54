// SPDX-License-Identifier: Apache-2.0
// Passes a host's session to the file server of its guest's user (lib/link/file_hello.h).
#pragma once

#include "homed/daemon.h"
#include "lib/link/file_hello.h"

namespace omig {

// Reads the rest of the hello, and takes the socket if that proves the token of a process that is away.
awaitable<void> pass_to_file_server(Daemon& d, tcp::socket& socket, TicketHello beginning);

}  // namespace omig
