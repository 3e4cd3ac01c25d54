// SPDX-License-Identifier: Apache-2.0
// The file server's part that reads and hashes files for hosts. Any thread may call this function.
#pragma once

#include "homed/host/fileserver/name_protocol.h"
#include "homed/host/store/files.h"

namespace omig::host {

// Returns `content` and `block` items, or none if the file is not as `attributes` say any more.
NameMessage read_content(const std::string& path, const NameAttributes& attributes, const Fetch& fetch,
                         const FileCatalogue& hashes);

}  // namespace omig::host
