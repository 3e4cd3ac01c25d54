// SPDX-License-Identifier: Apache-2.0
// Memory that a program can only read, while another process writes to it: a file in /dev/shm, a memfd, a System V
// segment. Such a program goes on seeing what is written.
#include <poll.h>
#include <sys/mman.h>
#include <sys/shm.h>

#include "tests/programs/program.h"

namespace {
using Number = std::atomic<long>;

Number* map(int fd, int prot) {
  void* memory = mmap(nullptr, 4096, prot, MAP_SHARED, fd, 0);
  CHECK(memory != MAP_FAILED);
  CHECK_EQ(close(fd), 0);
  return static_cast<Number*>(memory);
}

Number* attach(int segment, int flags) {
  void* memory = shmat(segment, nullptr, flags);
  CHECK(memory != reinterpret_cast<void*>(-1));
  return static_cast<Number*>(memory);
}

// The kind of reader that spins, for ever if nobody told it.
void see_changes(const Number* number, const char* what) {
  const double end = seconds() + 20;
  long seen = *number;
  for (int changes = 0; changes < 3;) {
    if (*number != seen) changes++, seen = *number;
    if (seconds() > end) FAIL("%s stands still at %ld", what, seen);
  }
}
}  // namespace

int main() {
  char name[40], again[40];
  snprintf(name, sizeof name, "/omig-reader-%d", getpid());
  int posix = shm_open(name, O_RDWR | O_CREAT | O_EXCL, 0600), memory = memfd_create("reader", 0);
  int segment = shmget(IPC_PRIVATE, 4096, 0600), over[2];
  CHECK(posix >= 0 && memory >= 0 && segment >= 0);
  CHECK_EQ(ftruncate(posix, 4096), 0);
  CHECK_EQ(ftruncate(memory, 4096), 0);
  CHECK_EQ(pipe(over), 0);
  pid_t writer = child([&] {
    close(over[1]);
    Number* numbers[] = {map(posix, PROT_READ | PROT_WRITE), map(memory, PROT_READ | PROT_WRITE), attach(segment, 0)};
    for (pollfd end{over[0], POLLIN, 0}; poll(&end, 1, 1) == 0;) {
      for (Number* number : numbers) ++*number;
    }
    return 0;
  });
  snprintf(again, sizeof again, "/proc/self/fd/%d", memory);
  const int read_only[] = {shm_open(name, O_RDONLY, 0), open(again, O_RDONLY)};
  CHECK(read_only[0] >= 0 && read_only[1] >= 0);
  CHECK_EQ(close(posix), 0);
  CHECK_EQ(close(memory), 0);
  const Number* numbers[] = {map(read_only[0], PROT_READ), map(read_only[1], PROT_READ), attach(segment, SHM_RDONLY)};
  see_changes(numbers[0], "shared memory");  // the writer has all three by then
  ready_and_wait();
  see_changes(numbers[0], "shared memory");
  see_changes(numbers[1], "a memfd");
  see_changes(numbers[2], "a System V segment");
  CHECK_EQ(close(over[1]), 0);
  EXPECT_END(writer, 0);
  CHECK_EQ(shm_unlink(name), 0);
  CHECK_EQ(shmctl(segment, IPC_RMID, nullptr), 0);
  return 0;
}
