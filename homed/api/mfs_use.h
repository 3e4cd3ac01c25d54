// SPDX-License-Identifier: Apache-2.0
// Sends a program to the node whose files it mostly reads.
#pragma once

#include "homed/api/operation_table.h"
#include "homed/migrate/moves.h"

namespace omig::api {

// omigfs says how many bytes of a node's large files a process has read. The answer does not wait for a move, because
// the process cannot be frozen while it waits for omigfs.
Json note_mfs_use(Daemon& d, Moves& moves, const Request& request);

}  // namespace omig::api
