// SPDX-License-Identifier: Apache-2.0
// A guest with shared memory of its own goes home to fork, and does so while its other threads are still arriving.
// A user would see sockets in the child that it has never opened.
#include <sys/mman.h>

#include <filesystem>

#include "tests/programs/program.h"

namespace {
void* rest(void* /*unused*/) {
  for (;;) pause();
}

long count_descriptors() { return std::distance(std::filesystem::directory_iterator("/proc/self/fd"), {}); }
}  // namespace

int main() {
  for (int i = 0; i < 16; ++i) {
    pthread_t thread{};
    CHECK_EQ(pthread_create(&thread, nullptr, rest, nullptr), 0);
  }
  CHECK(mmap(nullptr, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0) != MAP_FAILED);
  const long before = count_descriptors();
  ready_and_wait();
  EXPECT_END(child([&] { return static_cast<int>(count_descriptors() - before); }), 0);
  return 0;
}
