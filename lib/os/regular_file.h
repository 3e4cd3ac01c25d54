// SPDX-License-Identifier: Apache-2.0
// Opens a name that may lead to anything. Even opening a device or a FIFO has effects.
#pragma once

#include <fcntl.h>
#include <sys/stat.h>

#include <string>

#include "lib/os/fd.h"

namespace omig {

// Opens the file of this descriptor anew, for reading only.
inline Fd reopen_for_reading(int fd, int flags = 0) {
  return Fd(open(("/proc/self/fd/" + std::to_string(fd)).c_str(), O_RDONLY | O_CLOEXEC | flags));
}

// Returns no descriptor unless the path leads to a regular file.
inline Fd open_regular_file(const std::string& path, int flags = 0) {
  const Fd named(open(path.c_str(), O_PATH | O_CLOEXEC));
  struct stat status{};
  if (!named || fstat(named.get(), &status) != 0 || !S_ISREG(status.st_mode)) return {};
  return reopen_for_reading(named.get(), flags);
}

}  // namespace omig
