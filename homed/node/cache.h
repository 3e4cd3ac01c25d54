// SPDX-License-Identifier: Apache-2.0
// What grows by itself is kept within bounds by throwing the oldest away: directories of files that can be made again,
// and logs.
#pragma once

#include <string>

#include "lib/base/types.h"

namespace omig {

inline constexpr size_t kMostHashes = 4096;        // of $OMIG_DIR/file-hashes
inline constexpr u64 kMostFileBytes = 1ull << 30;  // of $OMIG_DIR/files

// Removes files of `directory`, those not modified for the longest time first, until at most so many of so many bytes
// together are left; never more than a quarter of the file system, which may be memory. Nothing happens to one that is
// open somewhere, but that its name is gone.
void keep_newest(const std::string& directory, size_t most_files, u64 most_bytes);

inline constexpr u64 kMostLogBytes = 10 << 20;

// A log that is longer goes to FILE.old, in the place of what is there, and begins anew. It stays the same file, for
// hosts hold it open for as long as their guests stay: a renamed one would grow on, unseen.
void keep_short(const std::string& file, u64 most_bytes = kMostLogBytes);

}  // namespace omig
