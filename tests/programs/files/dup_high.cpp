// SPDX-License-Identifier: Apache-2.0
// A program may put a descriptor at any number below its limit, also at those that a deputy uses for its links.
#include <sys/resource.h>

#include "tests/programs/program.h"

int main() {
  rlimit limit{};
  CHECK_EQ(getrlimit(RLIMIT_NOFILE, &limit), 0);
  limit.rlim_cur = limit.rlim_max;
  CHECK_EQ(setrlimit(RLIMIT_NOFILE, &limit), 0);
  const int first = limit.rlim_max >= 4200 ? 4000 : static_cast<int>(limit.rlim_max) - 96;
  const int null = open("/dev/null", O_WRONLY);
  ready_and_wait();
  for (int fd = first; fd < first + 4; ++fd) {
    CHECK_ERRNO(dup2(fd, fd), EBADF);
    CHECK_ERRNO(dup(fd), EBADF);
    CHECK_ERRNO(lseek(fd, 0, SEEK_CUR), EBADF);
    CHECK(isatty(fd) == 0 && errno == EBADF);
    CHECK_EQ(dup2(null, fd), fd);
  }
  ready_and_wait();
  for (int fd = first; fd < first + 4; ++fd) CHECK_EQ(write(fd, "x", 1), 1);
  return 0;
}
