// SPDX-License-Identifier: Apache-2.0
// Whether a file's bytes can change while its status stays the same, as they do under a store through a mapping.
#pragma once

#include <fcntl.h>
#include <linux/magic.h>
#include <sys/vfs.h>

#include <cerrno>
#include <csignal>
#include <ctime>

#include "lib/os/settled.h"

namespace omig {

// Returns 0 if nobody has the file open or mapped for writing, EAGAIN if somebody has, and EACCES if it is another's.
// The lease is dropped at once, because it would delay writers. One that comes just then raises an ignored signal.
inline int probe_for_writers(int fd) {
  if (fcntl(fd, F_SETSIG, SIGWINCH) != 0 || fcntl(fd, F_SETLEASE, F_RDLCK) != 0) return errno;
  fcntl(fd, F_SETLEASE, F_UNLCK);
  return 0;
}

// On a disk, the first store to a page that is clean or newly mapped moves the ctime. In memory it need not. On an
// overlay no lease shows a mapping whose descriptor has been closed.
inline bool ctime_shows_next_change(int fd, const struct stat& status) {
  struct statfs system{};
  return fstatfs(fd, &system) == 0 && system.f_type != TMPFS_MAGIC && system.f_type != RAMFS_MAGIC &&
         (!has_just_changed(status, time(nullptr)) ||
          (system.f_type != OVERLAYFS_SUPER_MAGIC && probe_for_writers(fd) == 0));
}

}  // namespace omig
