// SPDX-License-Identifier: Apache-2.0
// Landlock's rules cannot be seen from outside, but a process must have given up new privileges to get any. They never
// hide a name's attributes. So such a process gets those, no listings, and the bytes of files that it has opened.
#pragma once

#include "homed/host/fileserver/name_protocol.h"

namespace omig::host {

// Returns true if the process has that very file open for reading.
bool has_open_for_reading(pid_t pid, const NameAttributes& file);

// Removes the listings that a lookup has added to its answer.
void withhold_listings(NameMessage* answer);

}  // namespace omig::host
