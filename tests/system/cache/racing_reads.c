// SPDX-License-Identifier: Apache-2.0
// Two threads read one descriptor at the same moment. The file has fewer bytes than a buffer, and none of them is 0.
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <unistd.h>

enum { kIdle = -1, kEnd = -2 };
static atomic_int descriptor, spoiled;

static void read_once(int fd) {
  char buffer[16384] = {0};
  const ssize_t got = read(fd, buffer, sizeof buffer);
  if (got < 0 || buffer[got] != 0) ++spoiled;
}

static void* race(void* unused) {
  for (int fd; (fd = descriptor) != kEnd; sched_yield()) {
    if (fd == kIdle) continue;
    read_once(fd);
    descriptor = kIdle;
  }
  return unused;
}

int count_spoiled_buffers(const char* path, int rounds) {
  pthread_t other;
  descriptor = kIdle;
  if (pthread_create(&other, nullptr, race, nullptr) != 0) return -1;
  while (rounds-- > 0) {
    const int fd = open(path, O_RDONLY);
    descriptor = fd;
    read_once(fd);
    while (descriptor != kIdle) sched_yield();
    close(fd);
  }
  descriptor = kEnd;
  pthread_join(other, nullptr);
  return spoiled;
}
