// SPDX-License-Identifier: Apache-2.0
// Asks the file server for what a guest is likely to need next, without waiting for it. The amount grows with what
// guests have used nearby, so a walk through a large tree waits only a few times.
#pragma once

#include "homed/host/files/name_cache.h"

namespace omig::host {

// Returns the question for a file's start, or for its hash if this node may have it. Call it without the lock.
NameItem first_fetch(const std::string& path, bool is_shared, std::optional<u64> size = {});

// The cache is locked for these. Those that are given the lock release it while they look at this node's files.
void prefetch_names(NameCache& cache, HomeTid pid, const NodePtr& directory);
void prefetch_files(NameCache& cache, NameCache::Lock& lock, HomeTid pid, std::vector<NodePtr> files);
void prefetch_hinted(NameCache& cache, NameCache::Lock& lock, HomeTid pid, const NameMessage& items);
void prefetch_neighbours(NameCache& cache, NameCache::Lock& lock, HomeTid pid, const NameNode& file);

}  // namespace omig::host
