// SPDX-License-Identifier: Apache-2.0
// A file that is unmapped and closed is free: it can be executed, and its lock is gone. A user would see a linker's
// output fail to start with "Text file busy".
#include <sys/file.h>
#include <sys/mman.h>

#include <string_view>

#include "tests/programs/program.h"

namespace {

constexpr std::string_view kScript = "#!/bin/sh\nexit 7\n";

void* map_new_script(int* fd) {
  unlink("script");
  *fd = open("script", O_RDWR | O_CREAT, 0700);
  write_all(*fd, kScript.data(), kScript.size());
  void* const mapped = mmap(nullptr, 4096, PROT_READ, MAP_PRIVATE, *fd, 0);
  CHECK(mapped != MAP_FAILED);
  return mapped;
}

void expect_exec_to_end_with(int status) {
  EXPECT_END(child([] {
               execl("./script", "script", nullptr);
               return errno;
             }),
             status);
}

bool is_locked() {
  const int fd = open("script", O_RDONLY);
  const bool locked = flock(fd, LOCK_EX | LOCK_NB) != 0;
  close(fd);
  return locked;
}

}  // namespace

int main() {
  for (int round = 0; round < 3; ++round) {
    int fd = -1;
    void* mapped = map_new_script(&fd);
    close(fd);
    ready_and_wait();
    expect_exec_to_end_with(ETXTBSY);
    CHECK(memcmp(mapped, kScript.data(), kScript.size()) == 0);
    CHECK_EQ(munmap(mapped, 4096), 0);
    expect_exec_to_end_with(7);

    mapped = map_new_script(&fd);
    CHECK_EQ(flock(fd, LOCK_EX), 0);
    close(fd);
    CHECK(is_locked());
    CHECK_EQ(munmap(mapped, 4096), 0);
    CHECK(!is_locked());
    expect_exec_to_end_with(7);
  }
  return 0;
}
