// SPDX-License-Identifier: Apache-2.0
// Reads a deputy's table of descriptors from /proc, and finds out who else uses them.
#pragma once

#include "homed/host/fileserver/name_protocol.h"

namespace omig::host {

// Appends a `descriptor` item for each. Returns false if the process would notice who opens or reads a file.
bool describe_descriptors(const NameRequest& request, Membership* membership, NameMessage* items);

}  // namespace omig::host
