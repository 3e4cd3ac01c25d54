// SPDX-License-Identifier: Apache-2.0
// /proc/self/mem is the program's own memory, wherever it opens it: what is written there is in memory, and what is in
// memory is read there.
#include <stdint.h>

#include "tests/programs/program.h"

int main() {
  static long numbers[2000];
  for (int round = 1; round <= 3; round++) {
    ready_and_wait();
    int memory = open("/proc/self/mem", O_RDWR | O_CLOEXEC);
    CHECK(memory >= 0);
    const long written = 1000 + round;
    numbers[1] = round;
    CHECK_EQ(pwrite(memory, &written, sizeof written, reinterpret_cast<intptr_t>(&numbers[1000])), sizeof written);
    CHECK_EQ(numbers[1000], written);
    long seen = 0;
    CHECK_EQ(lseek(memory, reinterpret_cast<intptr_t>(&numbers[1]), SEEK_SET), reinterpret_cast<intptr_t>(&numbers[1]));
    CHECK_EQ(read(memory, &seen, sizeof seen), sizeof seen);
    CHECK_EQ(seen, round);
    CHECK_EQ(close(memory), 0);
  }
  return 0;
}
