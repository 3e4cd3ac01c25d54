// SPDX-License-Identifier: Apache-2.0
// The reads and writes of a process, as /proc/PID/io counts them.
#pragma once

#include <algorithm>

#include "lib/os/proc.h"

namespace omig {

struct Transfers {
  u64 calls = 0, bytes = 0;
  double share_to_disk = 0;  // About so many of the calls have written to files on a disk.
};

// The kernel counts no such calls, but it counts the bytes of the pages that they make dirty.
inline Transfers transfers_in(const std::string& io) {
  const auto count = [&](const char* name) { return leading_integer<u64>(status_field(io, name)); };
  const auto share = [](u64 part, u64 whole) {
    return static_cast<double>(std::min(part, whole)) / static_cast<double>(std::max<u64>(whole, 1));
  };
  const u64 writes = count("syscw"), written = count("wchar"), calls = count("syscr") + writes;
  return {calls, count("rchar") + written, share(writes, calls) * share(count("write_bytes"), written)};
}

}  // namespace omig
