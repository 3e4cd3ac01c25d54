// SPDX-License-Identifier: Apache-2.0
// The pages of a private view follow the shared view of the same memory until they are written.
#include <sys/mman.h>

#include <array>

#include "tests/programs/program.h"

namespace {

constexpr size_t kPage = 4096;

volatile unsigned char* view(int fd, size_t pages, int sharing) {
  void* const at = mmap(nullptr, pages * kPage, PROT_READ | PROT_WRITE, sharing, fd, 0);
  CHECK(at != MAP_FAILED);
  return static_cast<unsigned char*>(at);
}

}  // namespace

int main() {
  const int fd = memfd_create("views", MFD_CLOEXEC);
  std::array<char, 3 * kPage> bytes{};
  bytes.fill('f');
  write_all(fd, bytes.data(), bytes.size());
  // One private view lies on each side of the shared one, and both reach further into the file.
  volatile unsigned char* const above = view(fd, 3, MAP_PRIVATE);
  volatile unsigned char* const shared = view(fd, 2, MAP_SHARED);
  volatile unsigned char* const below = view(fd, 3, MAP_PRIVATE);
  above[kPage] = 'p';
  below[kPage] = 'p';
  for (unsigned char round = 1; round <= 4; ++round) {
    ready_and_wait();
    shared[0] = round;
    shared[kPage] = round;
    for (const volatile unsigned char* const each : {above, below}) {
      CHECK_EQ(each[0], round);
      CHECK_EQ(each[kPage], 'p');
      CHECK_EQ(each[2 * kPage], 'f');
    }
  }
  return 0;
}
