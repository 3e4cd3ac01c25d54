// SPDX-License-Identifier: Apache-2.0
// Copies of home's files that guests map. Each is named by the version that it is of, because two files must not share
// a copy. Where this node has the same file installed, a reference to that takes the copy's place.
// homed removes the least recently used ones (Hosts::sweep_stores). Any thread may call these functions.
#pragma once

#include <sys/stat.h>

#include <functional>
#include <string>

#include "homed/host/store/file_digest.h"
#include "lib/image/image.h"
#include "lib/os/fd.h"

namespace omig::host {

std::string name_of_version(const struct stat& status);
// Returns false for a text from another node that could lead out of the store.
bool is_name_of_version(std::string_view text);
std::string path_of_content(const std::string& store, std::string_view version);

// Marks a stored file as recently used. That changes its times, after which it is hashed again, so it is done seldom.
void note_use(int stored);

bool can_map_from(const std::string& store);
// Opens this node's own file under one of home's paths, if it has that size.
Fd open_own_file(const std::string& path, u64 size);
// Returns a descriptor for reading, or none if the store lacks this version.
Fd open_stored_content(const std::string& store, const struct stat& version);
// Lets this node's file of that path stand for the version, if it has that digest and is safe to map. Returns it open.
Fd refer_to_own_file(const std::string& store, const struct stat& version, const image::File& file);

// Stores the pieces until they make up the file, in a memfd if `store` is empty. Returns nothing if there is no room,
// if a piece is null, or if they do not have the expected hash.
using NextPiece = std::function<std::shared_ptr<const std::string>(u64 offset)>;
Fd store_content(const std::string& store, const struct stat& version, const NextPiece& next_piece,
                 const std::optional<FileDigest>& expected = {});

}  // namespace omig::host
