// SPDX-License-Identifier: Apache-2.0
// The file server's part that opens files for hosts and hashes them. Any thread may call this function.
#pragma once

#include "homed/host/files/name_protocol.h"

namespace omig::host {

struct ContentQuestion {
  std::string path;
  bool wants_bytes = false;
  bool may_take_long = false;
};

// Returns the file's `content` item. Returns nothing if the file is large and that may not take long. The hashes of
// large files are remembered in `cache_dir`.
std::optional<NameItem> read_content(const ContentQuestion& question, const std::string& cache_dir);

}  // namespace omig::host
