// SPDX-License-Identifier: Apache-2.0
// Gets the bytes of a settled file into the store without its deputy: from this node if that has the same bytes, and
// from the file server if they are few. Any thread may call these functions.
#pragma once

#include "homed/host/files/name_cache.h"

namespace omig::host {

// Returns the version of the file that a lookup has found. Only its stat() is filled in.
Described version_of(const Walk& found);

// Returns true if this node has a file of that size under that path. It may wait for a disk.
bool may_have_own_copy(const std::string& path, u64 size);

// Returns true if fetch_content() could still teach the host something.
bool lacks_content(const std::string& store, const Walk& found);

// It waits for the file server, unless that has told the file's hash before and this node has such bytes.
void fetch_content(NameCache& names, NameMember& member, const std::string& store, const Walk& found);

}  // namespace omig::host
