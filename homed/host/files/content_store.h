// SPDX-License-Identifier: Apache-2.0
// Copies of home's settled files in a host's store. Each is named by the version that it is of, because two files must
// not share a copy that is mapped, and an index finds it by its SHA-256. homed removes the least recently used ones
// (Hosts::sweep_stores). Any thread may call these functions.
#pragma once

#include <functional>
#include <span>
#include <string>

#include "homed/host/files/name_protocol.h"
#include "lib/os/fd.h"

namespace omig::host {

// Marks a stored file as recently used. That changes its times, after which it is hashed again, so it is done seldom.
void note_use(int stored);

bool has_room_for(const std::string& store, u64 bytes);

// Returns a descriptor for reading, or none if the store lacks this version.
Fd open_stored_content(const std::string& store, const Described& file);

// Stores the pieces that `next_piece` returns, until they make up the file. Returns nothing if there is no room, if a
// piece is empty, or if they do not have the expected hash.
Fd store_content(const std::string& store, const Described& file,
                 const std::function<std::span<const u8>(u64 offset)>& next_piece, const Sha256* expected = nullptr);

// Stores the file from the same bytes on this node: its own file under home's path, one that a move has brought, or
// another copy in the store. Returns nothing if it has none.
Fd store_from_this_node(const std::string& store, const std::string& path, const NameContent& content);

}  // namespace omig::host
