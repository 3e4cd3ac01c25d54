// SPDX-License-Identifier: Apache-2.0
// Copies of home's settled files in a host's store, named by the version that they are of. homed removes the least
// recently used ones (Hosts::sweep_stores). Any thread may call these functions.
#pragma once

#include <functional>
#include <span>
#include <string>

#include "homed/host/files/description.h"
#include "lib/os/fd.h"

namespace omig::host {

// Returns a descriptor for reading, or none if the store lacks this version.
Fd open_stored_content(const std::string& store, const Described& file);

// Stores the pieces that `next_piece` returns, until they make up the file. Returns nothing if there is no room, or if
// a piece is empty.
Fd store_content(const std::string& store, const Described& file,
                 const std::function<std::span<const u8>(u64 offset)>& next_piece);

}  // namespace omig::host
