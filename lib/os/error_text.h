// SPDX-License-Identifier: Apache-2.0
// The end of a message about a file or process that could not be made or used: the cause, and what to do about it.
#pragma once

#include <cerrno>
#include <cstring>
#include <string>

namespace omig {

inline const char* next_step_after(int error) {
  switch (error) {
    case ENOSPC:
    case EDQUOT: return "free some space there";
    case EACCES:
    case EPERM: return "check its owner and permissions";
    case EROFS: return "mount it for writing, or choose another place";
    case ENOENT:
    case ENOTDIR:
    case ELOOP:
    case ENAMETOOLONG: return "check the path";
    case EISDIR: return "a directory is in the way";
    case EMFILE:
    case ENFILE: return "raise the limit of open files (ulimit -n)";
    case EAGAIN: return "raise the limit of processes (ulimit -u, pids.max)";
    case ENOMEM: return "free some memory";
    default: return "see dmesg";
  }
}

inline std::string error_text(int error = errno) {
  return std::string(std::strerror(error)) + "; " + next_step_after(error);
}

}  // namespace omig
